"""An issuer of JWTs on loopback, with OIDC discovery and a token endpoint."""

import contextlib
import json
import time

from joserfc import jwk, jwt

from mock_http import serve

DISCOVERY = "/.well-known/openid-configuration"
CURVES = {"ES256": ("EC", "P-256"), "ES384": ("EC", "P-384"), "EdDSA": ("OKP", "Ed25519")}


def new_key(kid, algorithm="RS256"):
    return jwk.generate_key(*CURVES.get(algorithm, ("RSA", 2048)), {"kid": kid})


class Issuer:
    """It publishes `keys`, and signs with the last one. `requests` has the path, headers and body of each request."""

    def __init__(self, servers, tls=None):
        self.keys = [new_key("first")]
        self.requests = []
        self.claims = {}
        self.lifetime = 3600
        running = servers.enter_context(contextlib.ExitStack())
        self.name = self.url = serve(running, self.answer, tls)
        self.stop = running.close

    def key_set(self):
        return json.dumps({"keys": [key.as_dict(private=False) for key in self.keys]})

    def fetches(self):
        return sum(path == "/keys" for path, _, _ in self.requests)

    def jwt(self, key=None, algorithm="RS256", kid=None, **claims):
        """A claim that is None is left out."""
        key, now = key or self.keys[-1], int(time.time())
        usual = {"iss": self.name, "aud": "featuregrid", "sub": "ann", "iat": now, "exp": now + self.lifetime}
        claims = {name: value for name, value in (usual | self.claims | claims).items() if value is not None}
        return jwt.encode({"alg": algorithm, "kid": kid or key.kid}, claims, key, algorithms=[algorithm])

    def answer(self, request, body):
        self.requests.append((request.path, request.headers, body))
        match request.path:
            case "/keys" | "/openid/v1/jwks":
                return 200, {}, self.key_set().encode()
            case "/moved":
                return 302, {"Location": f"{self.url}/keys"}, b""
            case "/huge":
                return 200, {}, self.key_set().encode() + b" " * 2**20
            case "/token":
                return 200, {}, json.dumps({"access_token": self.jwt(), "expires_in": self.lifetime}).encode()
            case path if path == DISCOVERY:
                return 200, {}, json.dumps({"issuer": self.name, "jwks_uri": f"{self.url}/keys"}).encode()
        return 404, {}, b""

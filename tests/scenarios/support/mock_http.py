"""A mock HTTP server."""

import ssl
import sys
import threading
import traceback
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


def serve(servers, answer, tls=None, port=0):
    """An HTTP server whose `answer(request, body)` returns status, headers and body.

    `tls` is the files of a key and a certificate.
    """

    class Handler(BaseHTTPRequestHandler):
        def respond(self):
            status, headers, body = answer(self, self.rfile.read(int(self.headers.get("content-length", 0))))
            self.send_response_only(status)
            for name, value in (headers | {"Content-Length": len(body), "Connection": "close"}).items():
                self.send_header(name, value)
            self.end_headers()
            self.wfile.write(body)

        do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = respond

    ThreadingHTTPServer.request_queue_size = 256
    server = ThreadingHTTPServer(("127.0.0.1", port), Handler)
    if tls:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(keyfile=tls[0], certfile=tls[1])
        server.socket = context.wrap_socket(server.socket, server_side=True)
    # A client that has timed out closes its connection.
    server.handle_error = lambda *_: isinstance(sys.exc_info()[1], ConnectionError) or traceback.print_exc()
    threading.Thread(target=server.serve_forever, daemon=True).start()
    servers.callback(server.server_close)
    servers.callback(server.shutdown)
    return f"{'https' if tls else 'http'}://127.0.0.1:{server.server_port}"

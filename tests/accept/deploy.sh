#!/usr/bin/env bash
# Black-box acceptance test of the deployment on Kubernetes, with Kafka and a bucket.
#
# Runs from a fresh clone against any cluster that reaches this machine at HOST, where Kafka and the bucket listen.
#
#   KUBECONFIG=... HOST=10.99.0.1 IMPORT='ctr -n k8s.io images import' tests/accept/deploy.sh
#
# IMPORT loads an image archive into the cluster; without it, $IMAGE must already be there. Requires helm, kubectl, buildah, podman,
# openssl, promtool and prometheus. RATE, READS and SECONDS_EACH scale the load. The default rates are lower below 16 cores, because
# the cluster, Kafka, the bucket and the clients may share the machine.
set -euo pipefail
. "$(dirname "${BASH_SOURCE[0]}")/checks"

IMAGE=${IMAGE:-images.local/featuregrid:test}
cores=$(nproc)
RATE=${RATE:-$((cores < 16 ? cores * 50 : 2000))}
READS=${READS:-$((cores < 16 ? cores * 5 : 200))}
SECONDS_EACH=${SECONDS_EACH:-300}
cleanup_chart() {
  tests/otlp/receiver stop "$work/otlp" || true
  helm uninstall grid >/dev/null 2>&1 || true
  kubectl delete pod/load secret/bucket secret/certificates --ignore-not-found >/dev/null 2>&1 || true
  cleanup
}
trap cleanup_chart EXIT
# ask_grid WHAT: runs `helm test`, which checks that all nodes respond and agree.
ask_grid() { helm test grid --logs | tee "$work/helm-test.txt"; grep -q 'selftest: the cluster answers' "$work/helm-test.txt" || fail "$1"; }
first_node() { kubectl get pod grid-featuregrid-0 -o jsonpath='{.status.podIP}:7450'; }

for program in helm kubectl buildah podman openssl promtool prometheus; do command -v "$program" >/dev/null || fail "$program is not installed"; done
program

printf '%s cores: %s events and %s reads a second\n' "$cores" "$RATE" "$READS"

step "1. every example is rendered, linted and valid; invalid values are rejected with a clear message"
for values in chart/examples/*.yaml; do helm lint --strict chart --values "$values" --set-file definitions=tests/accept/fraud.yaml --quiet; done
tests/peers/run chart | tee "$work/chart.txt"
[ "$(ask 'it["rendered"] >= 12 and it["refused"] >= 8 and it["wrong"] == 0' "$work/chart.txt")" = True ] || fail "the chart"
promtool check rules chart/files/alerts.yaml

step "2. three nodes on Kubernetes: rolled, changed, scaled, deleted and drained under load"
chart/image/build "$IMAGE" "$fg" > "$work/image.txt"
megabytes=$(($(stat -c %s "$(tail -n 1 "$work/image.txt")") / 1000000))
printf 'image_megabytes=%s\n' "$megabytes"
[ "$megabytes" -lt 85 ] || fail "the image is too large"
[ -z "${IMPORT:-}" ] || $IMPORT "$(tail -n 1 "$work/image.txt")"
LISTEN_ON=$HOST tests/kafka/broker start "$work/kafka" > "$work/broker.txt"
brokers=$(tail -n 1 "$work/broker.txt")
"$fg" produce payments --brokers "$brokers" --create 4 --count 100000
LISTEN_ON=$HOST tests/s3/server start "$work/s3" > "$work/s3.txt"
. "$work/s3/environment" # AWS_ENDPOINT_URL, AWS_REGION, AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, BUCKET
kubectl create secret generic bucket --dry-run=client -o yaml \
  --from-literal=AWS_ACCESS_KEY_ID="$AWS_ACCESS_KEY_ID" --from-literal=AWS_SECRET_ACCESS_KEY="$AWS_SECRET_ACCESS_KEY" | kubectl apply -f -
install=(chart --set image.repository="${IMAGE%:*}" --set image.tag="${IMAGE##*:}" --set secrets.store=bucket
  --set-file definitions=tests/accept/fraud.yaml --set config.kafka.brokers="$brokers"
  --set config.node.ranges=64 --set config.store.url="s3://$BUCKET/deployed" --set config.store.endpoint="$AWS_ENDPOINT_URL"
  --set resources.requests.cpu=100m --set resources.requests.memory=256Mi --wait --timeout 180s)
helm install grid "${install[@]}"
ask_grid "helm test"
tests/peers/run pods grid > "$work/pods.json" & watching=$!; pids+=("$watching")
kubectl run load --image="$IMAGE" --image-pull-policy=IfNotPresent --restart=Never -- load payments --brokers "$brokers" \
  --addresses grid-featuregrid:7450 --events "$RATE/s" --reads "$READS/s" --for "${SECONDS_EACH}s" --deadline 250ms --verify --report json
kubectl wait --for=condition=Ready pod/load --timeout=60s
helm upgrade grid "${install[@]}" --set podAnnotations.rolled=once
helm upgrade grid "${install[@]}" --set config.store.snapshot_interval=30s
helm upgrade grid "${install[@]}" --set config.store.snapshot_interval=30s --set replicas=4
helm upgrade grid "${install[@]}" --set config.store.snapshot_interval=30s
kubectl delete pod grid-featuregrid-1
kubectl rollout status statefulset/grid-featuregrid --timeout=120s
# On a single-machine cluster, evicted pods can only return to the same machine.
machine=$(kubectl get pod grid-featuregrid-0 -o jsonpath='{.spec.nodeName}')
(sleep 2; kubectl uncordon "$machine") &
kubectl drain "$machine" --pod-selector=app.kubernetes.io/instance=grid --ignore-daemonsets --delete-emptydir-data --timeout=180s
kubectl uncordon "$machine"
kubectl rollout status statefulset/grid-featuregrid --timeout=120s
until kubectl get pod load -o jsonpath='{.status.phase}' | grep -qE 'Succeeded|Failed'; do sleep 1; done
kubectl logs load > "$work/load.json"
kill -INT "$watching"; wait "$watching" || true
printf 'restarted=%s failed_reads=%s drains_overlapping=%s differing=%s\n' "$(ask 'it["restarted"]' "$work/pods.json")" \
  "$(ask 'it["failed"]' "$work/load.json")" "$(ask 'it["overlapping"]' "$work/pods.json")" "$(ask 'it["differing"]' "$work/load.json")" | tee "$work/deployed.txt"
grep -qE '^restarted=([3-9]|[0-9]{2,}) failed_reads=0 drains_overlapping=0 differing=0$' "$work/deployed.txt" || fail "too few restarts, failed reads, overlapping drains or wrong values"

step "3. every dashboard panel has data, and every alert fires"
addresses=$(kubectl get pods --selector=app.kubernetes.io/name=featuregrid -o jsonpath='{range .items[*]}{.status.podIP}:9464 {end}')
tests/peers/run observed $addresses | tee "$work/observed.json" || true
printf '%s %s\n' "$(ask '"panels=%(panels)d with_data=%(with_data)d" % it' "$work/observed.json")" \
  "$(ask '"alerts=%(alerts)d fired_in_test=%(fired_in_test)d" % it' "$work/chart.txt")"
[ "$(ask 'it["panels"] == it["with_data"] > 0' "$work/observed.json")" = True ] || fail "a panel has no data"
[ "$(ask 'it["alerts"] == it["fired_in_test"] > 0' "$work/chart.txt")" = True ] || fail "an alert does not fire"

step "4. one trace from the produced record to the read"
collector=$(LISTEN_ON=$HOST tests/otlp/receiver start "$work/otlp" | tail -n 1)
helm upgrade grid "${install[@]}" --set monitoring.traces="$collector"
trace=$(head -c 16 /dev/urandom | od -An -tx1 | tr -d ' \n')
python3 - "$trace" <<'PYTHON' | tests/peers/run kafka produce "$brokers" payments
import json, sys, time
event = {"metadata": {"timestamp": time.strftime("%FT%TZ", time.gmtime())}, "payload": {"user_id": "u1"}}
headers = {"traceparent": f"00-{sys.argv[1]}-b7ad6b7169203331-01"}
print(json.dumps({"partition": 0, "timestamp": int(time.time() * 1000), "key": "u1", "headers": headers, "value": json.dumps(event)}))
PYTHON
"$fg" get user_spend user_id=u1 --traceparent "00-$trace-b7ad6b7169203331-01" --address "$(first_node)"
sleep 10 # spans are sent in batches
tests/otlp/receiver spans "$work/otlp" "$trace" | sort -u | tee "$work/spans.txt"
for span in ingest apply read; do grep -qx "$span" "$work/spans.txt" || fail "no span $span in the trace"; done

step "5. the image runs as non-root with a read-only file system"
podman --runtime runc run --rm --read-only --cap-drop all --ulimit nproc=1000:1000 --ulimit nofile=1024:1024 --network host "$IMAGE" \
  selftest grid --address "$(first_node)"
[ "$(buildah inspect --type image --format '{{.OCIv1.Config.User}}' "$IMAGE")" = 65532:65532 ] || fail "the image runs as root"

step "6. TLS between nodes and to clients"
"$fg" selftest tls --brokers "$brokers" --report json | tee "$work/tls.json" # every wrong certificate, a rotation under load, CPU per read
same "rejections with an unexpected message" "$(ask 'it["unnamed"]' "$work/tls.json")" 0
[ "$(ask 'it["failed_reads"] == 0 and it["read_cpu_ratio"] <= 1.5' "$work/tls.json")" = True ] || fail "TLS"
# The same on the cluster, with certificates as cert-manager writes them.
authority() { openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 1 "$@" 2>/dev/null; }
authority -subj /CN=authority -keyout "$work/ca.key" -out "$work/ca.crt"
authority -subj /CN=grid -CA "$work/ca.crt" -CAkey "$work/ca.key" -addext basicConstraints=critical,CA:FALSE -addext subjectAltName=DNS:featuregrid \
  -keyout "$work/tls.key" -out "$work/tls.crt"
kubectl create secret generic certificates --from-file="$work/ca.crt" --from-file="$work/tls.crt" --from-file="$work/tls.key"
helm uninstall grid --wait
helm install grid "${install[@]}" --set secrets.tls=certificates
ask_grid "helm test with TLS"
address=$(first_node)
"$fg" get user_spend user_id=u1 --address "$address" 2> "$work/plain.txt" && fail "a plain client was answered"
grep 'it requires TLS' "$work/plain.txt" || fail "the error of a plain client does not mention TLS"
FEATUREGRID_TLS__CA=$work/ca.crt FEATUREGRID_TLS__CERTIFICATE=$work/tls.crt FEATUREGRID_TLS__KEY=$work/tls.key \
  "$fg" get user_spend user_id=u1 --address "$address"

step "7. nine nodes stay nine when autoscaling is turned on"
nine=("${install[@]}" --set secrets.tls=certificates --set replicas=9)
pod_ids() { kubectl get pods --selector=app.kubernetes.io/name=featuregrid -o jsonpath='{.items[*].metadata.uid}'; }
helm upgrade grid "${nine[@]}"
before=$(pod_ids)
helm upgrade grid "${nine[@]}" --set autoscaling.enabled=true
kubectl get statefulset grid-featuregrid -o jsonpath='replicas={.spec.replicas} ready={.status.readyReplicas}{"\n"}' | tee "$work/nine.txt"
same "nodes" "$(cat "$work/nine.txt")" "replicas=9 ready=9"
same "pods" "$(pod_ids)" "$before"

printf '\ndeploy: every check held\n'

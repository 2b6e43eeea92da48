#!/usr/bin/env bash
# From nothing to a three-broker MqttCluster on this machine, and how to use it. `make demo` calls this; running it again
# brings the same cluster up to date. `make down` removes everything.
#
#   demo.sh [STORE]    all of it, on kafka (the default), postgres or valkey
#   demo.sh cluster    Kubernetes, Kafka and the operator, without the brokers: what the tests with pods need
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
repo=$(cd "$here/../.." && pwd)
cluster=$here/cluster.sh
export TIDEMILL_CACHE=${TIDEMILL_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/tidemill}
namespace=default
name=demo
store=kafka
sample=$repo/deploy/samples/demo.yaml
tools=cluster

say() { printf '\n== %s\n' "$*"; }
die() { echo "demo: $*" >&2; exit 1; }

explain() {
  set +e
  say "it did not work; this is how things stand"
  "$here/explain.sh"
  echo "the cluster still runs, to be looked into: eval \"\$($cluster env)\"; 'make down' removes it"
}

load_database() {
  if [ "$store" = postgres ]; then "$here/packages.sh" postgres; else "$here/tools.sh" valkey; fi
  "$repo/deploy/images/build.sh" "$store"
  "$cluster" load "$TIDEMILL_CACHE/images/tidemill-$store.tar"
}

setup() {
  say "tools and images (the first time about ten minutes on two cores; a quarter of an hour more without micromamba)"
  "$here/packages.sh" build cluster
  # In parallel. The programs in these images compile fast, but are not the fastest; `make images` builds those.
  printf '%s\0' "exec '$here/tools.sh' $tools" "TIDEMILL_PROFILE=quick exec '$repo/deploy/images/build.sh' all" |
    xargs -0 -n 1 -P 2 bash -c || die "that did not work; what is finished is kept for the next time"
  say "Kubernetes and the store ($store)"
  "$cluster" up 1
  if [ "$store" = kafka ]; then "$cluster" kafka 1; else load_database; fi
  say "the operator, from its Helm chart"
  "$here/install.sh"
}

# Ready stays true until the operator notices the restart, so this waits for the revision of the StatefulSet.
restart() {
  local state generation observed current update deadline=$((SECONDS + 600))
  kubectl rollout restart statefulset "$name" --namespace "$namespace"
  while [ "$SECONDS" -lt "$deadline" ]; do
    state=$(kubectl get statefulset "$name" --namespace "$namespace" \
      -o jsonpath='{.metadata.generation},{.status.observedGeneration},{.status.currentRevision},{.status.updateRevision}')
    IFS=, read -r generation observed current update <<<"$state"
    if [ "$generation" = "$observed" ] && [ "$current" = "$update" ]; then return 0; fi
    sleep 2
  done
  echo "demo: the rolling restart has not finished after 600 s" >&2
  return 1
}

apply() {
  local applied known=no
  say "three brokers"
  sed -n '/^apiVersion: tidemill.dev/,$p' "$sample"
  kubectl get namespace "$namespace" >/dev/null 2>&1 || kubectl create namespace "$namespace"
  if kubectl get mqttcluster "$name" --namespace "$namespace" >/dev/null 2>&1; then known=yes; fi
  applied=$SECONDS
  # The local cluster pulls no images.
  sed "s|image: .*|image: localhost/tidemill-$store:local|" "$sample" | kubectl apply --namespace "$namespace" -f -
  if [ "$known" = yes ]; then restart; fi
  kubectl wait --namespace "$namespace" --for=condition=Ready "mqttcluster/$name" --timeout=180s
  echo "ready after $((SECONDS - applied)) s"
}

# Prints the URL. The port forward runs until `make down`.
start_console() {
  local target
  target=$(cd "$repo" && cargo metadata --no-deps --format-version 1 | sed 's/.*"target_directory":"\([^"]*\)".*/\1/')
  "$cluster" console "${TIDEMILL_PROGRAMS:-$target/quick}/tidemill" --namespace "$namespace" --cluster "$name"
}

usage() {
  local addresses service console
  console=$(start_console)
  mapfile -t addresses < <(kubectl get pods --namespace "$namespace" --selector "tidemill.dev/cluster=$name" \
    -o jsonpath='{range .items[*]}{.status.podIP}{"\n"}{end}')
  service=$(kubectl get service "$name-mqtt" --namespace "$namespace" -o jsonpath='{.spec.clusterIP}')
  say "ready to use"
  kubectl get mqttcluster "$name" --namespace "$namespace"
  kubectl get pods --namespace "$namespace" --selector "tidemill.dev/cluster=$name" -o wide
  cat <<TEXT

Receive on one broker what is sent to another (in two terminals):
  mosquitto_sub -h ${addresses[0]} -t 'demo/#' -v
  mosquitto_pub -h ${addresses[1]} -t demo/hello -m hi

A subscriber that was away gets its message, although the broker that took it is gone:
  mosquitto_sub -h ${addresses[0]} -i keeper -c -q 1 -t 'keep/#' -E
  mosquitto_pub -h ${addresses[1]} -q 1 -t keep/this -m 'still here'
  kubectl delete pod $(kubectl get pods --namespace "$namespace" --field-selector "status.podIP=${addresses[1]}" -o name | cut -d/ -f2) --namespace $namespace --grace-period=0 --force
  mosquitto_sub -h ${addresses[2]} -i keeper -c -q 1 -t 'keep/#' -C 1 -v

TEXT
  [ "$store" != kafka ] || cat <<TEXT
Publish over MQTT, and read the record that the bridge writes to Kafka (docs/bridges/kafka.md):
  mosquitto_pub -h $service -i pump-7 -q 1 -t telemetry/temp -m 21.5
  java -cp '$TIDEMILL_E2E_KAFKA_JARS/*' -Dorg.slf4j.simpleLogger.defaultLogLevel=error org.apache.kafka.tools.consumer.ConsoleConsumer --bootstrap-server $TIDEMILL_E2E_KAFKA --topic telemetry --from-beginning --max-messages 1 --property print.key=true

Write a command to Kafka, and receive it over MQTT:
  mosquitto_sub -h $service -i valve-3 -c -q 1 -t devices/valve-3/cmd -E
  echo valve-3:close | java -cp '$TIDEMILL_E2E_KAFKA_JARS/*' -Dorg.slf4j.simpleLogger.defaultLogLevel=error org.apache.kafka.tools.ConsoleProducer --bootstrap-server $TIDEMILL_E2E_KAFKA --topic commands --property parse.key=true --property key.separator=:
  mosquitto_sub -h $service -i valve-3 -c -q 1 -t devices/valve-3/cmd -C 1 -v

TEXT
  cat <<TEXT
Any broker, through the Service $name-mqtt:
  mosquitto_sub -h $service -t 'demo/#' -v

Add kubectl, helm and the CLI tidemill to this shell, and inspect the cluster (docs/tools.md):
  eval "\$($cluster env)"
  kubectl tidemill status -n $namespace

Open the web console:
  $console

Stop and remove everything:
  make down
TEXT
}

case ${1:-kafka} in
  kafka | cluster) ;;
  # A cluster cannot switch its store, so each database has its own namespace.
  postgres | valkey) store=$1 namespace=demo-$1 sample=$repo/deploy/samples/$1.yaml tools='etcd coredns local-path helm kubernetes' ;;
  *) die "unknown store '$1'; use STORE=kafka, STORE=postgres or STORE=valkey" ;;
esac
[ "$(id -u)" -eq 0 ] || die "the local Kubernetes needs root (namespaces, mounts, cgroups): run 'sudo make demo', or 'make run' for one broker without"
if [ -n "${KUBECONFIG:-}" ] && [ "$KUBECONFIG" != "$TIDEMILL_CACHE/run/local/admin.kubeconfig" ]; then
  die "KUBECONFIG is set. The demo brings its own cluster: unset it. To install on yours, see docs/kubernetes.md"
fi
setup
[ "${1:-}" != cluster ] || exit 0
eval "$("$cluster" env)"
trap explain ERR
set -E
apply
trap - ERR
usage

#!/usr/bin/env bash
# What a newcomer does: a fresh clone, an empty home, and the commands of README.md and of the demo's own output, word for
# word. Only caches are passed in. Leaves the demo's cluster running for whoever comes next.
#
#   newcomer.sh            both: `make run`, then `make demo`     (root)
#   newcomer.sh run | demo
#   newcomer.sh compile    only clones and compiles; the next call uses that clone
#
# With TIDEMILL_PROGRAMS=DIRECTORY, both commands use those programs and compile nothing. The programs of `make run` are in
# DIRECTORY/small.
set -euo pipefail
repo=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
export TIDEMILL_CACHE=${TIDEMILL_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/tidemill}
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$repo/target}
# Always the same path: cargo compiles a workspace at another path anew, and the results would pile up.
work=$TIDEMILL_CACHE/run/newcomer
clone=$work/tidemill

die() { echo "newcomer: $*" >&2; exit 1; }

finish() {
  local status=$?
  [ -z "${console_pid:-}" ] || kill "$console_pid" 2>/dev/null || true
  # The broker may already have ended.
  broker_pid | xargs -r kill 2>/dev/null || true
  [ "$status" -eq 0 ] || tail -n 40 "$work"/*.log 2>/dev/null || true
  rm -rf "$work"
}

# In the clone, with an empty home. Toolchains and package caches are where they were.
as_newcomer() {
  (
    cd "$clone"
    exec env -u KUBECONFIG HOME="$work/home" \
      CARGO_HOME="${CARGO_HOME:-$HOME/.cargo}" RUSTUP_HOME="${RUSTUP_HOME:-$HOME/.rustup}" \
      GOMODCACHE="$(go env GOMODCACHE 2>/dev/null)" GOCACHE="$(go env GOCACHE 2>/dev/null)" MAVEN_ARGS="-Dmaven.repo.local=$HOME/.m2/repository" \
      "$@"
  )
}

# said TEXT: TEXT, if README.md or the demo's output says exactly that to the reader.
said() {
  grep -qxF -- "\$ $1" "$clone/README.md" || grep -qxF -- "  $1" "$work/demo.log" 2>/dev/null || die "nobody says '$1'"
  printf '%s' "$1"
}

# until_ok SECONDS COMMAND...: repeats COMMAND until it succeeds.
until_ok() {
  local limit=$((SECONDS + $1))
  shift
  until "$@"; do
    [ $SECONDS -lt $limit ] || die "not in time: $*"
    sleep 0.2
  done
}

accepts() { (exec 3<>"/dev/tcp/$1/$2") 2>/dev/null; }
has_line() { grep -qsxF -- "$2" "$1"; }

# The broker that `make run` started in the clone, if it runs.
broker_pid() {
  local pid
  for pid in $(pgrep -x tidemill-broker); do
    if [ "$(readlink "/proc/$pid/cwd")" = "$clone" ]; then echo "$pid"; fi
  done
}

start_broker() {
  said "make run" >/dev/null
  TIDEMILL_PROGRAMS=${TIDEMILL_PROGRAMS:+$TIDEMILL_PROGRAMS/small} as_newcomer make run > "$work/run.log" 2>&1 &
  running=$!
  until_ok 1800 accepts 127.0.0.1 1883
}

stop_broker() { # SIGNAL
  local pid
  pid=$(broker_pid)
  [ -n "$pid" ] || die "no broker to stop"
  kill "-$1" "$pid"
  wait "$running" || [ "$1" != TERM ] || die "make run ended with $?"
}

check_run() {
  local subscribe publish
  ! accepts 127.0.0.1 1883 || die "something listens on 127.0.0.1:1883 already"
  subscribe=$(said "mosquitto_sub -h 127.0.0.1 -t 'orders/#' -q 1 -i reader -c -v")
  publish=$(said "mosquitto_pub -h 127.0.0.1 -t orders/1 -q 1 -m hello")
  start_broker
  "$clone/deploy/ci/small-broker.sh" "/proc/$(broker_pid)/exe"
  bash -c "exec stdbuf -oL $subscribe -d" > "$work/first.log" 2>&1 &
  local subscriber=$!
  until_ok 30 grep -qs '^Subscribed' "$work/first.log"
  bash -c "$publish"
  until_ok 30 has_line "$work/first.log" "orders/1 hello"
  bash -c "$(grep -m1 '^  export PATH=' "$work/run.log"); tidemill clients show reader" > "$work/cli.log"
  # "Stop the subscriber, publish again, kill -9 the broker, start it and the subscriber again: the message is there."
  kill "$subscriber"
  wait "$subscriber" || true
  bash -c "$publish"
  stop_broker KILL
  start_broker
  bash -c "exec stdbuf -oL $subscribe" > "$work/second.log" 2>&1 &
  subscriber=$!
  until_ok 30 has_line "$work/second.log" "orders/1 hello"
  kill "$subscriber"
  wait "$subscriber" || true
  stop_broker TERM
  echo "newcomer: make run keeps its promise"
}

# printed PATTERN: the first command of the demo's output that matches.
printed() {
  local line
  line=$(grep -m1 -E -- "^  $1" "$work/demo.log") || die "the demo prints no command like '$1'"
  said "${line#  }"
}

# prints PATTERN COMMAND...: whether the output of COMMAND matches, with any exit code.
prints() {
  "${@:2}" > "$work/cli.log" 2>&1 < /dev/null || true
  grep -qE -- "$1" "$work/cli.log"
}

fetch() { curl --silent --show-error --fail --noproxy '*' --max-time 10 "$1"; }
has_exited() { ! ps -o stat= -p "$1" | grep -qv Z; }

write_report() {
  rm -f "$work/report.tar.gz"
  kubectl tidemill report --file "$work/report.tar.gz" > "$work/report.log" 2>&1
}

check_stream_commands() {
  local streams=(kubectl tidemill --timeout 2m streams)
  prints '^Created' "${streams[@]}" create notes --filter 'notes/#' || die "cannot create a stream"
  prints 'was undone' "${streams[@]}" create other --filter other --set tenant=unknown || die "an invalid stream was not undone"
  prints '^Updated' "${streams[@]}" edit notes --set retention.time=30d --yes || die "cannot edit a stream"
  until_ok 120 prints '^notes .*30d' "${streams[@]}"
  prints '^Deleted' "${streams[@]}" delete notes --yes || die "cannot delete a stream"
  until_ok 120 prints 'not exist|not found' "${streams[@]}" show notes
}

# Expects the queued message of the client keeper.
check_plugin() {
  prints '<html' fetch "$(printed 'http://')" || die "the console URL of the demo does not work"
  until_ok 60 prints '^Health: +healthy' bash -c "$(printed 'kubectl tidemill status')"
  until_ok 30 prints '^Brokers: +3 of 3 ready' kubectl exec demo-0 -- tidemill status
  until_ok 30 prints '^backend +demo-2 ' kubectl tidemill bridges
  until_ok 30 prints '"verdict": "queued"' kubectl tidemill why keeper keep/this -o json
  check_stream_commands
  # The report is incomplete while the new cluster balances its partition groups.
  until_ok 90 write_report
  prints '/logs/demo-2.log$' tar -tzf "$work/report.tar.gz" || die "the report has no broker log"
  timeout 120 kubectl tidemill bench --pairs 3 --rate 100 --duration 2s --persistent > "$work/bench.log" 2>&1 < /dev/null ||
    die "the benchmark failed"
  # Later tests do not need the port forward of the demo.
  "$clone/deploy/local/cluster.sh" stop console
}

# Connects a console to the pod that the demo deletes.
start_console() {
  kubectl tidemill console --pod "$(printed 'kubectl delete pod' | cut -d' ' -f4)" > "$work/console.log" 2>&1 < /dev/null &
  console_pid=$!
  until_ok 60 grep -qs '^http://' "$work/console.log"
}

check_console_reconnects() {
  local forward
  until_ok 180 has_line "$work/console.log" Reconnected.
  until_ok 120 prints '"ready":true' fetch "$(grep -m1 '^http://' "$work/console.log")v1/status"
  forward=$(pgrep --newest --parent "$console_pid") || die "the console has no port forward"
  kill "$console_pid"
  wait "$console_pid" || true
  console_pid=
  until_ok 30 has_exited "$forward"
}

check_demo() {
  said "make demo" >/dev/null
  # Without `|| die`, the exit trap would inherit the redirection and print nothing.
  as_newcomer make demo > "$work/demo.log" 2>&1 || die "make demo failed"
  bash -c "exec stdbuf -oL $(printed "mosquitto_sub .*'demo/#' -v") -d" > "$work/story1.log" 2>&1 &
  local subscriber=$!
  until_ok 30 grep -qs '^Subscribed' "$work/story1.log"
  bash -c "$(printed 'mosquitto_pub .*demo/hello')"
  until_ok 30 has_line "$work/story1.log" "demo/hello hi"
  kill "$subscriber"
  wait "$subscriber" || true
  timeout 120 bash -c "$(printed 'mosquitto_pub .*telemetry/temp')"
  timeout 120 bash -c "$(printed 'java .*--topic telemetry')" > "$work/bridge.log"
  has_line "$work/bridge.log" $'pump-7\t21.5' || die "the bridged record is not in Kafka"
  timeout 120 bash -c "$(printed 'mosquitto_sub .*valve-3.* -E')"
  timeout 120 bash -c "$(printed 'echo .*--topic commands')"
  timeout 120 bash -c "$(printed 'mosquitto_sub .*valve-3.* -C 1 -v')" > "$work/command.log"
  has_line "$work/command.log" "devices/valve-3/cmd close" || die "the command from Kafka did not arrive"
  bash -c "$(printed 'mosquitto_sub .*keeper.* -E')"
  bash -c "$(printed 'mosquitto_pub .*keep/this')"
  eval "$(printed 'eval .*env')"
  check_plugin
  start_console
  bash -c "$(printed 'kubectl delete pod')"
  until_ok 60 timeout 20 bash -c "$(printed 'mosquitto_sub .*keeper.* -C 1 -v') > $work/story2.log"
  has_line "$work/story2.log" "keep/this still here" || die "the kept message did not come"
  check_console_reconnects
  echo "newcomer: make demo keeps its promises"
}

[ "$(id -u)" -eq 0 ] || die "the demo needs root"
# A new clone has new modification times, so cargo would compile the workspace crates again.
head=$(git -C "$repo" rev-parse HEAD)
if [ "$(cat "$work/cloned" 2>/dev/null)" != "$head" ]; then
  rm -rf "$work"
  mkdir -p "$work/home"
  git clone --quiet --no-local "$repo" "$clone"
fi
rm -f "$work/cloned"
if [ "${1:-}" = compile ]; then
  echo "$head" > "$work/cloned"
  # The same build as in deploy/images/build.sh.
  as_newcomer cargo build --profile quick --locked -p tidemill-broker -p tidemill-operator -p tidemill-cli
  exit
fi
trap finish EXIT
case ${1:-both} in
  run) check_run ;;
  demo) check_demo ;;
  both)
    check_run
    check_demo
    ;;
  *) die "takes run, demo, compile, or nothing" ;;
esac

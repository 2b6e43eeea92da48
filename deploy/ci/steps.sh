#!/usr/bin/env bash
# Runs the steps of a test command, shows where the time went, and leaves nothing running.
#
#   steps.sh test                  the tests that need only the build prerequisites
#   steps.sh check                 the lints and the tests of `cargo test`
#   steps.sh ci                    what CI runs after `test`: the lints, and the tests on real services (root)
#   steps.sh all                   `test` and `ci`, with the slow tests and the builds of `make run` and `make demo` (root)
#   steps.sh soak                  the long forms (root)
#   steps.sh file NAME [TEST...]   the tests of e2e/tests/e2e/*/NAME.rs, with the services that they need; those stay for the next time
#   steps.sh reliability           the long fault schedules; prints the table of docs/performance.md#reliability
#
# A failed step does not hide the next ones, unless those need its result.
# TIDEMILL_STEPS='unit kafka' runs only these, without background jobs.
# The commands that need root first remove a local cluster that is running.
set -euo pipefail
repo=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
cd "$repo"
# shellcheck source=../local/versions.env
. deploy/local/versions.env
export TIDEMILL_CACHE=${TIDEMILL_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/tidemill}
TOOLS=$TIDEMILL_CACHE/tools
cluster=deploy/local/cluster.sh
# The release from which the steps `released` and `upgrades` upgrade. It is the newest one in e2e/testkit/src/released/fixtures.rs.
NEWEST_RELEASE=cacbbd75
# shellcheck source=e2e.sh
. deploy/ci/e2e.sh

# Each step is a child process, and inherits these variables.
case ${1:-} in
  test | ci) export TIDEMILL_SHORT=1 ;;
  soak | reliability) export TIDEMILL_SHORT=0 TIDEMILL_SOAK=1 ;;
  all | file) export TIDEMILL_SHORT=0 ;;
esac
is_short() { [ "${TIDEMILL_SHORT:-}" = 1 ]; }

# Random tests take the same cases in every run, so that a commit is judged by what it changes. Only `make soak` looks for new ones.
seed=1
[ "${TIDEMILL_SOAK:-}" != 1 ] || seed=$(date +%s)
export PROPTEST_RNG_SEED=${PROPTEST_RNG_SEED:-$seed} TIDEMILL_CRASH_SEED=${TIDEMILL_CRASH_SEED:-$seed}

# `make soak` starts the optimised binaries of `make demo`. Debug builds are too slow for millions of messages.
[ "${TIDEMILL_SOAK:-}" != 1 ] || export TIDEMILL_E2E_BINARIES=$TIDEMILL_CACHE/run/soak

# --- without services ---

step_setup() { deploy/local/packages.sh build && bound_target; }
step_format() { cargo fmt --all --check; }
step_scripts() {
  local scripts
  deploy/local/packages.sh check
  # A sourced file is checked together with the script that sources it.
  mapfile -t scripts < <(git ls-files -co --exclude-standard '*.sh' .ci/run ':!deploy/local/lib' ':!deploy/ci/e2e.sh')
  shellcheck --external-sources --source-path=SCRIPTDIR "${scripts[@]}"
  # The script uses only some variables of versions.env.
  shellcheck --check-sourced --external-sources --source-path=SCRIPTDIR --exclude=SC2034 deploy/ci/steps.sh
  deploy/local/tools.sh actionlint
  "$TOOLS/actionlint-$ACTIONLINT_VERSION/bin/actionlint"
}
step_dependencies() {
  deploy/local/tools.sh cargo-deny
  "$TOOLS/cargo-deny-$CARGO_DENY_VERSION/bin/cargo-deny" --locked check bans licenses sources
}
step_docs() {
  python3 -B -m unittest discover --quiet --start-directory deploy/ci
  python3 -B deploy/ci/check_docs.py
}
step_charts() {
  deploy/local/tools.sh helm
  local chart
  for chart in charts/*/; do
    "$TOOLS/helm-$HELM_VERSION/bin/helm" lint --strict --quiet "$chart"
    "$TOOLS/helm-$HELM_VERSION/bin/helm" template --kube-version "$KUBERNETES_VERSION" check "$chart" > /dev/null
  done
}
step_lints() {
  cargo clippy --workspace --all-targets --locked -- -D warnings
  # --all-targets omits a target with `test = false`. This run also checks the broker of `make run`.
  cargo clippy --workspace --bins --test e2e --no-default-features --locked -- -D warnings
  # The operator enables expressions for the whole workspace.
  cargo clippy --package tidemill-mapping --locked -- -D warnings
}
# Many tests wait for a timer or a child process, so a small machine runs more tests than it has cores.
step_unit() {
  export RUST_TEST_THREADS=${RUST_TEST_THREADS:-$(($(nproc) < 6 ? 6 : $(nproc)))}
  # The time limit ends a test binary that hangs, so that the other tests and steps still run.
  cargo --config 'target."cfg(all())".runner = ["timeout", "--foreground", "--verbose", "20m"]' \
    test --workspace --locked --quiet --no-fail-fast --tests
}
# The same without core and membership. They have no clock and no I/O, so load cannot change their results.
timed_unit_tests() { cargo test --workspace --exclude tidemill-core --exclude tidemill-membership --locked --quiet --no-fail-fast --tests "$@"; }

# A target folder that is kept between runs for years would fill the disk. People clean theirs themselves.
bound_target() {
  local limit_gib=${TIDEMILL_TARGET_GIB_MAX:-} size_gib
  if [ -z "$limit_gib" ] || ! [ -d "${CARGO_TARGET_DIR:-target}" ]; then return 0; fi
  size_gib=$(du -s --block-size=1G "${CARGO_TARGET_DIR:-target}" | cut -f1)
  [ "$size_gib" -le "$limit_gib" ] || { echo "the target folder has $size_gib GiB: cleaning it"; cargo clean; }
}

# --- services ---

# All system packages in one call, before anything else runs, because apt can replace libraries that are in use.
step_packages() { deploy/local/packages.sh build check mosquitto doors devices ldap hdfs postgres prometheus clocks cluster; }
step_tools() {
  deploy/local/packages.sh cluster
  deploy/local/tools.sh cluster
}
step_binaries() {
  # With a test, so that dependencies have the same features as for all tests.
  cargo build --workspace --bins --test e2e --locked
  every_test_has_a_step
  every_slow_test_exists
  [ "${TIDEMILL_SOAK:-}" = 1 ] || return 0
  cargo build --profile quick --locked -p tidemill-broker -p tidemill-operator -p tidemill-cli
  # A copy, because the job quick-build replaces these files while tests run.
  install -D --target-directory "$TIDEMILL_E2E_BINARIES" "${CARGO_TARGET_DIR:-target}"/quick/tidemill{,-broker,-operator}
}
step_recipe() { deploy/local/selftest.sh; }
step_standalone() { needs_standalone; e2e standalone 2; }
# The debug build is several times slower than that of `make simulate`, but it is compiled already.
step_simulation() {
  local simulate=${CARGO_TARGET_DIR:-target}/debug/simulate
  "$simulate" --first-seed 1 --seeds 2 --twice
  "$simulate" --first-seed 3 --seeds 10
}
# Third-party programs: mosquitto and its clients, paho-mqtt, MQTT.js, rumqttd, Chromium, haproxy, openssl, an issuer of tokens.
step_interop() {
  local modules=$TOOLS/interop-$INTEROP_VERSION/node_modules
  needs_interop
  e2e interop 3
  # Not in `scripts`, so that `make check` needs neither Node.js nor Python packages.
  deploy/local/tools.sh ruff mypy
  PYTHONPATH=$TOOLS/mypy-$MYPY_VERSION:$TOOLS/interop-$INTEROP_VERSION/python python3 -B -m mypy --strict --cache-dir /dev/null \
    --untyped-calls-exclude paho deploy/ci/{check_docs,tutorial}.py docs/examples/clients/client.py
  cd e2e/interop
  "$TOOLS/ruff-$RUFF_VERSION/bin/ruff" check --no-cache --config ruff.toml . ../../docs/examples ../../deploy/ci
  NODE_PATH=$modules "$modules/.bin/eslint" --max-warnings 0
  (cd ../../docs/examples && NODE_PATH=$modules "$modules/.bin/eslint" --max-warnings 0)
  (cd ../../broker/admin/console && "$modules/.bin/tsc" && NODE_PATH=$modules "$modules/.bin/eslint" --max-warnings 0)
}
# The long form of the fuzz and property tests; the short one is in `unit` and `standalone`. Each run uses other seeds.
step_fuzz() {
  export TIDEMILL_FUZZ_SEED=${TIDEMILL_FUZZ_SEED:-$(date +%s)}
  echo "PROPTEST_RNG_SEED=$PROPTEST_RNG_SEED"
  # These count over all cases of a test, and their defaults are made for a few hundred.
  export PROPTEST_MAX_LOCAL_REJECTS=10000000 PROPTEST_MAX_GLOBAL_REJECTS=100000
  # Simulations and property tests run several times as fast when their crate is optimized.
  PROPTEST_CASES=8000 cargo --config profile.dev.package.tidemill-core.opt-level=2 \
    --config profile.dev.package.tidemill-membership.opt-level=2 test --locked --quiet -p tidemill-core -p tidemill-membership
  cargo test --workspace --locked --quiet --lib --test owner
  TIDEMILL_FUZZ_CASES=20000000 PROPTEST_CASES=100000 cargo test --workspace --locked --test codec -- --nocapture
  PROPTEST_CASES=10000 cargo test --workspace --locked --test access
  PROPTEST_CASES=10000 cargo test --workspace --locked --test process listeners::
  TIDEMILL_FUZZ_CASES=200000 cargo test --workspace --locked --test e2e standalone_fuzz:: -- --nocapture
}
# The tests start their own stores, and mostly wait for them.
step_archives() { needs_archives; RUST_TEST_THREADS=4 e2e archives; }
step_kafka() { needs_kafka; e2e kafka 3; }
step_tutorial() {
  deploy/local/packages.sh mosquitto
  needs_kafka
  eval "$($cluster env)"
  PATH=$(realpath "${CARGO_TARGET_DIR:-target}/debug"):$PATH python3 -B deploy/ci/tutorial.py
}
step_processes() { needs_processes; e2e processes 3; }
# The tests start their own Valkey, PostgreSQL and HBase.
step_stores() { needs_stores; e2e stores 2; }
# The fault schedules of the databases. They print the measured pauses. Only in `make soak`.
step_store_faults() { needs_store_faults; RUST_TEST_NOCAPTURE=1 e2e store_faults; }
# The short form of the cluster tests on each database, or on the one in TIDEMILL_E2E_STORE. Only in `make soak`.
step_store_clusters() {
  local store status=0
  needs_processes
  needs_stores
  find_e2e_binary
  for store in ${TIDEMILL_E2E_STORE:-valkey postgres hbase}; do
    printf '\n--- on %s\n' "$store"
    TIDEMILL_SOAK=0 TIDEMILL_E2E_STORE=$store run_files "${ON_EVERY_STORE[@]}" || status=1
  done
  return $status
}
# The crash, link-cut, frozen-owner and rollback tests with `kafka.producer: librdkafka`. Only in `make soak`.
step_librdkafka() {
  needs_processes
  find_e2e_binary
  TIDEMILL_E2E_PRODUCER=librdkafka run_files "${WITH_BOTH_PRODUCERS[@]}"
}
# The tests of the native producer on Kafka 3.6. They start their own Kafka. Only in `make soak`.
step_old_kafka() { TIDEMILL_KAFKA_VERSION=3.6.2 TIDEMILL_SOAK=0 "$repo/deploy/ci/steps.sh" file kafka_producer; }
# New seeds of the optimized simulator, for TIDEMILL_SIMULATION_SECONDS. Only in `make soak`.
step_seeds() {
  local seconds=${TIDEMILL_SIMULATION_SECONDS:-1800}
  make simulate SECONDS="$seconds"
  make simulate SECONDS=$((seconds / 3)) ARGS='--workload old-backlogs'
}
# Upgrades of broker processes. Only `make soak` runs this step, because it compiles the newest release.
step_released() { needs_released; e2e released; }
# Random chains of faults, for TIDEMILL_CHAIN_MINUTES. Only in `make soak`.
step_chains() { needs_chains; e2e chains; }
# The failover time of bridges, slow links, and a target that is frozen for 10 minutes. Only in `make soak`.
step_bridges() { needs_bridges; e2e bridges; }
# Repeats the tests without services while every core is busy, to find tests that depend on timing. Only in `make soak`.
step_load() {
  local runs=${TIDEMILL_LOAD_RUNS:-20} lanes=$(($(nproc) + 1)) lane run core logs pids=()
  [[ $runs =~ ^[1-9][0-9]*$ ]] || { echo "steps.sh: TIDEMILL_LOAD_RUNS must be a positive number, not '$runs'" >&2; return 2; }
  unset TIDEMILL_SOAK
  timed_unit_tests --no-run
  # The loops keep every core busy while the runs wait. Each loop ends when this process has exited.
  for ((core = 0; core < $(nproc); core++)); do
    nice bash -c "while kill -0 $$; do :; done" > /dev/null 2>&1 &
  done
  logs=$(mktemp -d)
  # Runs overlap, because a single one mostly waits.
  for ((lane = 1; lane <= lanes; lane++)); do
    for ((run = lane; run <= runs; run += lanes)); do
      if timed_unit_tests > "$logs/$run" 2>&1; then
        echo "run $run of $runs passed"
        rm "$logs/$run"
      else
        echo "run $run of $runs FAILED"
      fi
    done &
    pids+=($!)
  done
  wait "${pids[@]}"
  # Only the output of failed runs is left.
  rmdir "$logs" 2>/dev/null || { tail --verbose --lines=+1 "$logs"/*; rm -r "$logs"; return 1; }
}
# `make run` and `make demo` word for word. Leaves the demo's cluster, with the operator, for the step after it.
# The short form uses debug binaries, because the optimized builds take longer than any other step.
step_newcomer() {
  if is_short; then
    export TIDEMILL_PROGRAMS=$TIDEMILL_CACHE/run/programs
    # With the same targets as in `binaries`, only the crates that have these features are compiled again.
    cargo build --workspace --bins --test e2e --locked --no-default-features
    install --strip -D --target-directory "$TIDEMILL_PROGRAMS/small" "${CARGO_TARGET_DIR:-target}"/debug/tidemill{,-broker}
    cargo build --workspace --bins --test e2e --locked
    install --strip -D --target-directory "$TIDEMILL_PROGRAMS" "${CARGO_TARGET_DIR:-target}"/debug/tidemill{,-broker,-operator}
  fi
  deploy/ci/newcomer.sh
  deploy/ci/container.sh "$TIDEMILL_CACHE/images/tidemill-broker.tar"
}
# Checks the manifests of a release on an API server. Compiling its programs as well would take too long here.
step_release() {
  export TIDEMILL_DIST=$TIDEMILL_CACHE/run/dist
  deploy/release/dist.sh 0.0.0-check registry.example/tidemill charts manifest
  eval "$($cluster env)"
  kubectl apply --dry-run=server -f "$TIDEMILL_DIST/install.yaml"
}
step_kubernetes() {
  deploy/local/packages.sh ldap
  needs_s3
  is_short || needs_kafka_image
  e2e kubernetes 2 || { deploy/local/explain.sh; return 1; }
}
# Broker pods on each database. Only in `make soak`.
step_store_pods() {
  needs_store_pods
  e2e store_pods || { deploy/local/explain.sh; return 1; }
}
# Upgrades on pods. Only in `make soak`, because it compiles the newest release.
step_upgrades() {
  needs_upgrades
  e2e upgrades || { deploy/local/explain.sh; return 1; }
}
# A split and lost nodes on pods. Only in `make soak`, and after `kubernetes`, because it adds two nodes.
step_nodes() {
  needs_nodes
  e2e nodes || { deploy/local/explain.sh; return 1; }
}

# What the test files of a step need beside the binaries.
needs_standalone() { deploy/local/packages.sh build; }
needs_clients() {
  deploy/local/packages.sh build mosquitto
  deploy/local/tools.sh interop
}
needs_interop() {
  needs_clients
  deploy/local/packages.sh doors devices ldap
  is_short || { deploy/local/packages.sh webhooks && deploy/local/tools.sh node-red; }
  export TIDEMILL_E2E_NODE_RED=$TOOLS/node-red-$NODE_RED_VERSION
}
needs_s3() {
  deploy/local/tools.sh seaweedfs
  export TIDEMILL_E2E_SEAWEEDFS=$TOOLS/seaweedfs-$SEAWEEDFS_VERSION
}
needs_archives() {
  needs_s3
  deploy/local/packages.sh hdfs
  deploy/local/tools.sh duckdb
  is_short || deploy/local/tools.sh hadoop azurite
  export TIDEMILL_E2E_HADOOP=$TOOLS/hadoop-$HADOOP_VERSION
  export TIDEMILL_E2E_AZURITE=$TOOLS/azurite-$AZURITE_VERSION TIDEMILL_E2E_DUCKDB=$TOOLS/duckdb-$DUCKDB_VERSION
}
needs_kafka() {
  deploy/local/packages.sh kafka clocks registry network
  deploy/local/tools.sh kafka registry
  export TIDEMILL_E2E_REGISTRY=$TOOLS/registry-$REGISTRY_VERSION
  $cluster kafka 1
}
needs_processes() {
  needs_clients
  needs_kafka
  deploy/local/packages.sh postgres prometheus
  deploy/local/tools.sh etcd kubernetes cnpg helm prometheus-crds
  $cluster api
  [ "${TIDEMILL_E2E_STORE:-kafka}" = kafka ] || needs_databases
}
needs_databases() {
  deploy/local/packages.sh build kafka postgres
  deploy/local/tools.sh valkey redis hbase
}
needs_stores() {
  deploy/local/packages.sh mosquitto
  needs_databases
  needs_kafka
  deploy/local/tools.sh etcd kubernetes
  $cluster api
}
needs_store_faults() {
  needs_stores
  export RUST_TEST_THREADS=1
}
needs_store_pods() {
  local name
  needs_databases
  deploy/local/demo.sh cluster
  for name in valkey postgres; do
    deploy/images/build.sh "$name"
    $cluster load "$TIDEMILL_CACHE/images/tidemill-$name.tar"
  done
  export RUST_TEST_THREADS=1
}
needs_bridges() { needs_processes; }
needs_chains() { needs_processes; }
needs_released() {
  deploy/local/released.sh "$NEWEST_RELEASE"
  needs_stores
}
needs_kubernetes() {
  deploy/local/packages.sh ldap
  needs_s3
  deploy/local/demo.sh cluster
  needs_kafka_image
}
needs_upgrades() {
  deploy/local/packages.sh postgres
  deploy/local/demo.sh cluster
  deploy/images/build.sh postgres
  deploy/images/build.sh released "$NEWEST_RELEASE"
  $cluster load "$TIDEMILL_CACHE"/images/tidemill-{postgres,"broker-$NEWEST_RELEASE"}.tar
  export RUST_TEST_THREADS=1 RUST_TEST_NOCAPTURE=1
}
needs_nodes() {
  deploy/local/demo.sh cluster
  $cluster up 3
  $cluster load "$TIDEMILL_CACHE"/images/tidemill-{broker,operator}.tar
}
needs_kafka_image() {
  deploy/images/build.sh kafka
  $cluster load "$TIDEMILL_CACHE/images/tidemill-kafka.tar"
}

# run_file NAME [TEST...]: one test file, for whoever works on it.
run_file() {
  local name=${1:-} step
  step=$(step_of "$name")
  [ -n "$step" ] || { echo "steps.sh: there is no test file '$name'; there are: $(test_paths | sed 's|.*/||' | xargs)" >&2; return 2; }
  step_binaries
  "needs_$step"
  find_e2e_binary
  run_tests "$name" "${@:2}"
}

# Each schedule prints the header of the table and its row. They run one at a time, so that they do not share the CPU.
run_reliability() {
  local output=$TIDEMILL_CACHE/run/reliability.log status=0
  mkdir -p "${output%/*}"
  "$repo/deploy/ci/steps.sh" file processes_outages --nocapture --test-threads 1 | tee "$output" || status=1
  printf '\n'
  awk '/^\|/ && !seen[$0]++' "$output"
  return $status
}

# --- background jobs ---
# A job fills a cache that a later step uses. That step does the work itself if the job has failed, so a job never fails a run.

declare -A job_ids=()

# start_job NAME COMMAND...: starts COMMAND in its own process group, unless the job is running.
start_job() {
  local name=$1
  shift
  [ -z "${TIDEMILL_STEPS:-}" ] && [ -z "${job_ids[$name]:-}" ] || return 0
  mkdir -p "$TIDEMILL_CACHE/run"
  set -m
  "$@" > "$TIDEMILL_CACHE/run/$name.log" 2>&1 < /dev/null &
  job_ids[$name]=$!
  set +m
}

# With the scheduling policy SCHED_IDLE, a job gets only the CPU time that the tests leave unused.
start_idle_job() { start_job "$1" chrt --idle 0 "${@:2}"; }

# await_job NAME: gives the job the normal scheduling policy and waits for it. The table of steps shows how long that took.
await_job() {
  local name=$1 started=$SECONDS result=waited pid
  [ -n "${job_ids[$name]:-}" ] || return 0
  printf '\n=== %s (background job, output in %s) ===\n' "$name" "$TIDEMILL_CACHE/run/$name.log"
  for pid in $(pgrep --pgroup "${job_ids[$name]}"); do chrt --all-tasks --other --pid 0 "$pid" 2>/dev/null || true; done
  if ! wait "${job_ids[$name]}"; then
    result='left to a later step'
    tail -n 20 "$TIDEMILL_CACHE/run/$name.log"
  fi
  unset "job_ids[$name]"
  record "$name" $((SECONDS - started)) "$result"
}

stop_jobs() {
  local id
  for id in "${job_ids[@]}"; do
    kill -- "-$id" 2>/dev/null || true
    wait "$id" 2>/dev/null || true
  done
}

# --- running them ---

names=()
seconds=()
results=()

record() { # NAME SECONDS RESULT
  names+=("$1")
  seconds+=("$2")
  results+=("$3")
}

# Each step is a process of its own, so that `set -e` holds inside of it and nothing leaks into the next.
run_step() {
  local name=$1 started=$SECONDS result=passed
  if [ -n "${TIDEMILL_STEPS:-}" ] && [[ " $TIDEMILL_STEPS " != *" $name "* ]]; then return 0; fi
  printf '\n=== %s ===\n' "$name"
  "$repo/deploy/ci/steps.sh" --step "$name" || result=FAILED
  record "$name" $((SECONDS - started)) "$result"
  [ "$result" = passed ]
}

# run_steps NAME...: runs all of them, also after a failure.
run_steps() {
  local name failed=0
  for name in "$@"; do run_step "$name" || failed=1; done
  return $failed
}

LINTS=(format scripts docs dependencies charts lints)

prepare_services() {
  [ "$(id -u)" -eq 0 ] || { echo "steps.sh: the tests on real services need root; 'make test' does not" >&2; return 1; }
  run_step packages
  start_job downloads deploy/local/tools.sh kafka kubernetes interop ruff mypy seaweedfs duckdb registry valkey redis hbase
}

# run_services [STEP...]: runs these steps, and then the steps that need services.
run_services() {
  local failed=0
  # What a demo or an interrupted run has left behind could change the results.
  services_started=yes
  $cluster down
  await_job downloads
  # The step `processes` needs etcd. Only pods need the other programs.
  start_idle_job go-builds sh -c 'deploy/local/tools.sh etcd && deploy/local/tools.sh cluster'
  is_short || start_idle_job quick-build deploy/ci/newcomer.sh compile
  run_steps "$@" simulation interop archives kafka tutorial processes stores || failed=1
  await_job go-builds
  run_step tools || return 1
  await_job quick-build
  if [ "${TIDEMILL_SOAK:-}" = 1 ]; then
    run_steps seeds released chains bridges store_faults store_clusters librdkafka old_kafka fuzz || failed=1
  fi
  $cluster down
  run_step recipe || failed=1
  $cluster down
  if run_step newcomer; then
    run_steps release kubernetes || failed=1
    if [ "${TIDEMILL_SOAK:-}" = 1 ]; then
      run_steps store_pods upgrades nodes || failed=1
    fi
  else
    failed=1
  fi
  [ "${TIDEMILL_SOAK:-}" != 1 ] || run_step load || failed=1
  return $failed
}

print_omitted_suites() {
  cat <<TEXT

These suites did not run (docs/contributing/testing.md):
  lints, dependency rules, charts and the manual                  make check
  third-party clients, a browser, a full disk and archives        make test-all (root)
  Kafka, PostgreSQL, Valkey, Redis and HBase                      make test-all (root)
  clusters of broker processes, the operator and pods             make test-all (root)
  the slow tests in deploy/ci/slow-tests.txt                      make test-all (root)
  long crash, fault, fuzz and upgrade tests                       make soak (root)
TEXT
}

finish() {
  local status=$? i
  trap - EXIT INT TERM
  stop_jobs
  if [ "$services_started" = yes ]; then
    if [ "$status" -ne 0 ] && [ -d "$TIDEMILL_CACHE/run/local/logs" ]; then
      rm -rf "$TIDEMILL_CACHE/failed-logs"
      cp -r "$TIDEMILL_CACHE/run/local/logs" "$TIDEMILL_CACHE/failed-logs"
      printf '\nlogs of the local cluster: %s\n' "$TIDEMILL_CACHE/failed-logs"
    fi
    $cluster down || status=1
  fi
  printf '\n%-14s %8s  %s\n' step seconds result
  for i in "${!names[@]}"; do printf '%-14s %8d  %s\n' "${names[i]}" "${seconds[i]}" "${results[i]}"; done
  printf '%-14s %8d\n' total "$SECONDS"
  [ "$command" != test ] || print_omitted_suites
  exit "$status"
}

case ${1:-} in
  --step)
    "step_$2"
    exit
    ;;
  file)
    run_file "${@:2}"
    exit
    ;;
  reliability)
    run_reliability
    exit
    ;;
  test | check | ci | all | soak) command=$1 ;;
  *)
    echo "usage: steps.sh test | check | ci | all | soak | reliability | file NAME [TEST...]" >&2
    exit 2
    ;;
esac

for name in ${TIDEMILL_STEPS:-}; do
  declare -F "step_$name" > /dev/null || { echo "steps.sh: TIDEMILL_STEPS has the unknown step '$name'" >&2; exit 2; }
done
services_started=no
trap finish EXIT
trap 'exit 130' INT TERM
case $command in
  test)
    run_step setup
    run_step binaries
    run_steps unit standalone
    ;;
  check)
    run_step setup
    run_steps "${LINTS[@]}" unit
    ;;
  ci)
    prepare_services
    run_step binaries
    run_steps "${LINTS[@]}"
    run_services
    ;;
  all)
    prepare_services
    run_step setup
    run_step binaries
    run_steps "${LINTS[@]}"
    run_services unit standalone
    ;;
  soak)
    prepare_services
    run_step binaries
    run_services standalone
    ;;
esac
for name in ${TIDEMILL_STEPS:-}; do
  [[ " ${names[*]} " == *" $name "* ]] || { echo "steps.sh: '$command' does not include the step '$name'" >&2; exit 2; }
done
[ ${#names[@]} -gt 0 ] || { echo "steps.sh: TIDEMILL_STEPS selects no step" >&2; exit 2; }

# shellcheck shell=bash
# Selects and schedules the end-to-end tests. Sourced by steps.sh.

# The path of a test file is STEP/NAME.rs or soak/STEP/NAME.rs. Names are unique.
E2E_TESTS=e2e/tests/e2e

# The test files that the step `store_clusters` repeats on each database.
ON_EVERY_STORE=(
  three_processes processes_races processes_streams processes_bridges processes_bridge_inbound processes_buffers processes_crash
)
# The test files that the step `librdkafka` repeats with that producer.
WITH_BOTH_PRODUCERS=(
  log_kafka kafka_appends kafka_crash kafka_outages kafka_losses processes_crash processes_races processes_streams long_store_kafka
  long_kafka_leaders
)

# The test files that start many JVMs or send many messages. See run_lanes.
BUSY=(
  kafka_bridges kafka_security kafka_administrators kafka_cluster kafka_crash kafka_producer kafka_topics
  interop_bursts mosquitto_differential standalone_memory_limit
  processes_backups processes_bursts processes_crash processes_interop processes_new_sessions processes_reach processes_routes processes_streams
  released_stores store_backups store_brokers store_hbase store_postgres pods_samples pods_secured
)
# The test files that keep every core busy or depend on short timeouts of the broker. No other file runs beside them.
# For example, a handover repeats messages if its last commit takes more than 1 or 2 s.
EXCLUSIVE=(processes_buffers processes_drain processes_outages processes_races leases)
SLOW_TESTS=deploy/ci/slow-tests.txt

test_paths() (cd $E2E_TESTS && printf '%s\n' */*.rs soak/*/*.rs | sed 's/\.rs$//')

# test_files STEP: the names of its test files.
test_files() { test_paths | awk -F/ -v step="$1" '$(NF - 1) == step { print $NF }'; }

# step_of NAME, module_of NAME: the step and the Rust module of a test file.
step_of() { test_paths | awk -F/ -v name="$1" '$NF == name { print $(NF - 1) }'; }
module_of() { test_paths | awk -F/ -v name="$1" '$NF == name { gsub("/", "::"); print }'; }

slow_prefixes() { sed '/^#/d; /^$/d' "$SLOW_TESTS"; }

# Filters test names. The short form omits the slow tests.
selected_tests() {
  if is_short; then sed -f <(slow_prefixes | sed 's|.*|/^&/d|'); else cat; fi
}

# e2e STEP [LANES]: runs the test files of STEP with the services that are running. A test that misses one fails and names it.
# Most tests wait for a Lease or a timeout, so LANES files run at the same time. The default is 1.
e2e() {
  local lanes=${2:-1} name busy=() exclusive=() others=() status=0
  # The long forms need more CPU time.
  if [ "${TIDEMILL_SOAK:-}" = 1 ] && [ "$lanes" -gt 1 ]; then lanes=$((lanes - 1)); fi
  find_e2e_binary
  for name in $(test_files "$1"); do
    if [ "$lanes" -eq 1 ] || [[ " ${EXCLUSIVE[*]} " == *" $name "* ]]; then exclusive+=("$name")
    elif [[ " ${BUSY[*]} " == *" $name "* ]]; then busy+=("$name")
    else others+=("$name"); fi
  done
  [ -n "${name:-}" ] || { echo "steps.sh: the step $1 has no test file" >&2; return 1; }
  run_lanes "$lanes" "${busy[*]}" "${others[*]}" || status=1
  run_files "${exclusive[@]}" || status=1
  return $status
}

# run_lanes LANES BUSY OTHERS: the first lane starts with the files in BUSY. A free lane takes the next file in OTHERS.
# In the short form, the second lane continues with BUSY when OTHERS has no file left.
run_lanes() (
  local lane files="$2 $3" pid pids=() status=0
  outputs=$(mktemp -d) || exit
  # After an interruption, the remaining output shows which tests did not finish.
  trap 'cat "$outputs"/*/output 2>/dev/null || true; rm -r "$outputs"' EXIT
  for ((lane = 0; lane < $1; lane++)); do
    # A background command would ignore Ctrl-C.
    (trap - INT; run_lane "$outputs" "$files") &
    pids+=($!)
    files=$3
    if [ "$lane" -eq 0 ] && is_short; then files="$3 $2"; fi
  done
  for pid in "${pids[@]}"; do wait "$pid" || status=1; done
  return $status
)

# run_lane DIRECTORY FILES: prints the output of each file when that file has finished.
run_lane() {
  local name status=0
  for name in $2; do
    # Only one lane can create the directory.
    if ! mkdir "$1/$name" 2>/dev/null; then
      [ -d "$1/$name" ] || { echo "steps.sh: cannot create $1/$name" >&2; return 1; }
      continue
    fi
    echo "started $name"
    run_tests "$name" > "$1/$name/output" 2>&1 || status=1
    cat "$1/$name/output"
    rm "$1/$name/output"
  done
  return $status
}

# Compiles the test binary, which has one module for each test file. Sets e2e_program and all_tests.
find_e2e_binary() {
  # With --workspace, dependencies have the features they were built with and are not compiled again.
  e2e_program=$(cargo test --workspace --locked --quiet --test e2e --no-run --message-format json-render-diagnostics |
    sed -n 's|.*"executable":"\([^"]*/e2e-[0-9a-f]*\)".*|\1|p') || exit
  eval "$($cluster env)"
  export TIDEMILL_E2E_INTEROP=$TOOLS/interop-$INTEROP_VERSION
  all_tests=$(e2e_binary --list) || exit
}

e2e_binary() { (cd e2e && exec "$e2e_program" "$@"); }

# run_tests NAME [ARGUMENTS...]: the tests of one file. An argument is an option of the test binary or a part of a test's name.
run_tests() {
  local name=$1 previous='' argument tests options=()
  # The arguments that select tests apply to the list. The others apply to the run.
  for argument in "${@:2}"; do
    case $previous,$argument in
      *,--exact | *,--skip | *,--skip=* | --skip,*) ;;
      *,-* | --test-threads,* | --color,* | --format,*) options+=("$argument") ;;
    esac
    previous=$argument
  done
  # A filter would match anywhere in a name, so the tests are listed and then named exactly.
  mapfile -t tests < <(e2e_binary --list "${@:2}" | sed -n "s/^\($(module_of "$name")::.*\): test$/\1/p")
  [ ${#tests[@]} -gt 0 ] || { echo "steps.sh: found no test in $name.rs" >&2; return 1; }
  printf '\n--- %s\n' "$name"
  mapfile -t tests < <(printf '%s\n' "${tests[@]}" | selected_tests)
  [ ${#tests[@]} -gt 0 ] || { echo "'make test-all' runs the tests of this file"; return 0; }
  e2e_binary --exact "${options[@]}" "${tests[@]}"
}

# run_files NAME...: runs the files one after the other.
run_files() {
  local name status=0
  for name in "$@"; do run_tests "$name" || status=1; done
  return $status
}

# A test file that no step runs would never fail.
every_test_has_a_step() {
  local path step repeated outside
  repeated=$(test_paths | sed 's|.*/||' | sort | uniq -d)
  [ -z "$repeated" ] || { echo "steps.sh: two test files have the name $repeated" >&2; return 1; }
  outside=$(find $E2E_TESTS -maxdepth 1 -name '*.rs' ! -name main.rs)
  [ -z "$outside" ] || { echo "steps.sh: no step runs $outside; move it into the directory of a step" >&2; return 1; }
  for path in $(test_paths); do
    step=$(step_of "${path##*/}")
    [[ $(declare -f "step_$step") == *"e2e $step"* ]] || { echo "steps.sh: no step runs $E2E_TESTS/$path.rs" >&2; return 1; }
  done
}

# A line of slow-tests.txt that matches no test is left over from a renamed test, which CI would then run.
every_slow_test_exists() {
  local prefix
  find_e2e_binary
  while read -r prefix; do
    grep -q "^$prefix" <<< "$all_tests" || { echo "steps.sh: no test matches '$prefix' in $SLOW_TESTS" >&2; return 1; }
  done < <(slow_prefixes)
}

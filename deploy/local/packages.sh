#!/usr/bin/env bash
# Installs the system packages that a purpose needs. As another user than root it says which are missing.
#
#   packages.sh SET...
#
#   build       compiling the workspace
#   small       compiling the broker without its default Cargo features
#   clients     mosquitto_sub and mosquitto_pub, to try a broker with; does not fail where they cannot be installed
#   check       linters of scripts
#   mosquitto   clients and a broker to test and to compare with
#   doors       a browser, a proxy and a TLS client to test listeners with
#   devices     the TLS libraries of small devices
#   ldap        an LDAP server
#   webhooks    a web server for the tests of HTTP bridges
#   valgrind    counting instructions in benchmarks
#   kafka       what the local Kafka is fetched and run with
#   hdfs        what the HDFS of tests is fetched and run with
#   postgres    the PostgreSQL server and PgBouncer for the store tests
#   prometheus  Prometheus and promtool, to test the alerts and the dashboard
#   clocks      what gives a process a wrong clock
#   registry    the proxy of the Schema Registry test
#   images      packing container images
#   network     the network namespace and the certificates of the local API server and Kafka
#   cluster     the local Kubernetes, its Kafka, and images for it
#
# Debian and its relatives only; elsewhere it checks for a compiler and prints what to install.
set -euo pipefail

say() { echo "packages.sh: $*" >&2; }

required=()
optional=()
for set in "$@"; do
  case $set in
    # librdkafka 2.12.1 includes a header of libcurl although nothing of it is linked.
    build) required+=(build-essential cmake pkg-config libssl-dev zlib1g-dev libcurl4-openssl-dev) ;;
    small) required+=(build-essential pkg-config libssl-dev) ;;
    clients) optional+=(mosquitto-clients) ;;
    check) required+=(git python3 shellcheck) ;;
    mosquitto) required+=(mosquitto mosquitto-clients) ;;
    doors) required+=(chromium curl haproxy openssl) ;;
    devices) required+=(libbearssl-dev libmbedtls-dev libwolfssl-dev) ;;
    valgrind) required+=(valgrind) ;;
    ldap) required+=(ldap-utils slapd) ;;
    webhooks) required+=(lighttpd) ;;
    kafka | hdfs)
      required+=(java)
      command -v javac >/dev/null || required+=(default-jdk-headless)
      ;;
    postgres) required+=(postgresql pgbouncer) ;;
    prometheus) required+=(prometheus) ;;
    clocks) required+=(libfaketime) ;;
    registry) required+=(haproxy) ;;
    images) required+=(buildah ca-certificates) ;;
    network)
      required+=(curl openssl)
      # Only root creates a network namespace.
      [ "$(id -u)" -ne 0 ] || required+=(iptables iproute2 kmod procps util-linux)
      ;;
    cluster)
      required+=(containerd runc containernetworking-plugins iptables iproute2 busybox-static openssl kmod procps util-linux
        curl buildah ca-certificates java)
      ;;
    *) say "unknown set '$set' (build, small, clients, check, mosquitto, doors, devices, ldap, webhooks, valgrind, kafka, hdfs, postgres, prometheus, clocks, registry, images, network or cluster)"; exit 2 ;;
  esac
done

# Says what compiling needs on a system without dpkg, and fails if there is no compiler at all.
elsewhere() {
  local command missing='' commands='cc pkg-config'
  case " ${required[*]:-} " in *" cmake "*) commands='cc c++ cmake' ;; esac
  for command in $commands; do command -v "$command" >/dev/null || missing="$missing $command"; done
  [ -n "$missing" ] || return 0
  say "missing:$missing. The broker is compiled with Rust, a C and C++ compiler, cmake, pkg-config, and the headers of OpenSSL, zlib and libcurl:"
  cat >&2 <<'TEXT'
  Fedora          dnf install gcc-c++ make cmake pkgconf-pkg-config openssl-devel zlib-devel libcurl-devel
  Arch            pacman -S base-devel cmake openssl zlib curl
  openSUSE        zypper install gcc-c++ make cmake pkg-config libopenssl-devel zlib-devel libcurl-devel
TEXT
  return 1
}

# missing PACKAGE...: those that are not installed. `java` stands for Java and Maven, which may have come by another way.
missing() {
  local package
  for package in "$@"; do
    if [ "$package" = java ]; then
      command -v java >/dev/null || echo default-jre-headless
      command -v mvn >/dev/null || echo maven
      continue
    fi
    dpkg-query -W -f='${Status}' "$package" 2>/dev/null | grep -q 'install ok installed' || echo "$package"
  done
}

install() {
  DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "$@" >/dev/null
}

if ! command -v dpkg-query >/dev/null; then
  elsewhere
  exit
fi
# shellcheck disable=SC2207  # names without spaces; bash 3.2 has no mapfile
[ ${#required[@]} -eq 0 ] || required=($(missing "${required[@]}"))
# shellcheck disable=SC2207
[ ${#optional[@]} -eq 0 ] || optional=($(missing "${optional[@]}"))
[ $((${#required[@]} + ${#optional[@]})) -gt 0 ] || exit 0

if [ "$(id -u)" -ne 0 ]; then
  [ ${#optional[@]} -eq 0 ] || say "to try the broker with mosquitto_sub and mosquitto_pub, install as root: apt-get install ${optional[*]}"
  [ ${#required[@]} -eq 0 ] || { say "missing packages, install them as root: apt-get install ${required[*]}"; exit 1; }
  exit 0
fi

# Installing a service must not start it: the cluster runs its own containerd, the tests their own mosquitto.
policy=/usr/sbin/policy-rc.d
if [ ! -e "$policy" ]; then
  trap 'rm -f "$policy"' EXIT
  printf '#!/bin/sh\nexit 101\n' > "$policy"
  chmod +x "$policy"
fi
say "installing ${required[*]:-} ${optional[*]:-}"
apt-get update -qq || [ ${#required[@]} -eq 0 ]
[ ${#required[@]} -eq 0 ] || install "${required[@]}"
# The package enables its service, which would listen on all addresses after the next boot.
case " ${required[*]:-} " in *" prometheus "*) update-rc.d prometheus disable ;; esac
[ ${#optional[@]} -eq 0 ] || install "${optional[@]}" || say "going on without ${optional[*]}: any other MQTT client will do"

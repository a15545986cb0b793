#!/usr/bin/env bash
# Installs the third-party programs and the earlier releases that the tests run on or against, into .peers/.
#
#   scripts/install-peers.sh [PEER...]    default: every peer
#
# A peer is rebuilt only when its recipe or its sources change. It leaves .peers/PEER/env with the
# variables that tell the tests where it is. A peer whose toolchain is missing is skipped, and so are
# its tests. Any other failure sets the exit status to 1.
#
# The recipes are called by name.
# shellcheck disable=SC2317,SC2329
set -u
cd "$(dirname "${BASH_SOURCE[0]}")/.." || exit 1
root=$PWD
cache=$root/.peers
peer_sources=$root/test/interop/peers

# The peers are never debugged or profiled, and they compile faster without DWARF and inlining.
export GOFLAGS="${GOFLAGS-} -modcacherw -trimpath '-gcflags=all=-dwarf=false -l' -ldflags=-w" GOGC=400
export GOPATH=$cache/.go GOCACHE=$cache/.go/build CARGO_HOME=$cache/.cargo

# Each line has a peer, the program that it needs, and the directory of its sources, if any.
peers="
rc.4        git
rc.5        git
tools       apt-get
etcd-3.4    apt-get
etcd-3.7    go      $peer_sources/etcd
etcdutl     go
go-clients  go      $peer_sources/go
go-recipes  go      $peer_sources/go-recipes
grpc-go     go      $peer_sources/grpc-go
python      python3
py-recipes  python3
py-suites   python3
openapi     python3
java        mvn     $peer_sources/java
h2spec      go
etcd-3.6    go
etcd-tests  go      $peer_sources/etcd
robustness  go      $root/test/interop/robustness/driver
porcupine   go      $root/test/interop/porcupine/checker
kubernetes  go      $peer_sources/kubernetes
apiserver   micromamba
compose     micromamba
rust        cargo   $peer_sources/rust
s3          micromamba
minio       micromamba
flawed-s3   micromamba
redis       micromamba
libraries   micromamba
postgres    micromamba
outbox      npm
old-drivers npm
bullmq      npm
bullmq-5    npm
shutdown    npm
keyv        npm
rocksdb     npm
nextjs      npm
tinyproxy   apt-get
dnsmasq     apt-get
chromium    apt-get
proxies     apt-get
monitoring  apt-get
spin        apt-get
"

# A recipe runs in its peer's empty directory and calls this with NAME=VALUE pairs.
provide() { printf '%s\n' "$@" >>./env; }

as_root() { if [[ $EUID -eq 0 ]]; then "$@"; else sudo --non-interactive "$@"; fi; }

# Takes COMMAND=PACKAGE pairs, and installs the packages whose command is missing.
apt_install() {
  local pair missing=()
  for pair; do command -v "${pair%=*}" || missing+=("${pair#*=}"); done
  [[ ${#missing[@]} -gt 0 ]] || return 0
  as_root apt-get update -q
  as_root env DEBIAN_FRONTEND=noninteractive apt-get install -yq --no-install-recommends "${missing[@]}"
}

# Copies a Go module out of the module cache, so that it can be modified.
copy_module() {
  cp -r "$(go mod download -json "$1" | sed -n 's/^\t"Dir": "\(.*\)",$/\1/p')" module
  chmod -R u+w module
}

# Builds a release from its commit, which a shallow clone lacks.
build_release() {
  git -C "$root" archive "$1" | tar --extract
  node scripts/run.mjs build package
  npm prune --omit=dev --ignore-scripts
  rm -rf build src test
}

install_rc.4() {
  build_release 73300be4
  provide "RELEASE_RC4=$PWD"
}

install_rc.5() {
  build_release 3d931fe3f
  provide "RELEASE_RC5=$PWD"
}

install_tools() { apt_install h2load=nghttp2-client ip=iproute2 zsh=zsh fish=fish; }

install_s3() {
  micromamba create --yes --quiet --prefix "$PWD/conda" --override-channels --channel conda-forge seaweedfs=4.18 rclone=1.73
  provide "S3_SEAWEEDFS=$PWD/conda/bin/weed" "S3_RCLONE=$PWD/conda/bin/rclone"
}

install_minio() {
  micromamba create --yes --quiet --prefix "$PWD/conda" --override-channels --channel conda-forge minio-server=2025.01.20
  provide "S3_MINIO=$PWD/conda/bin/minio"
}

# Servers that discovery must reject.
install_flawed-s3() {
  micromamba create --yes --quiet --prefix "$PWD/conda" --override-channels --channel conda-forge seaweedfs=4.09 garage=2.2
  provide "S3_SEAWEEDFS_4_09=$PWD/conda/bin/weed" "S3_GARAGE=$PWD/conda/bin/garage"
}

install_redis() {
  micromamba create --yes --quiet --prefix "$PWD/conda" --override-channels --channel conda-forge redis-server=8.8
  # Their peer dependencies resolve to the repository's own. One of them does not declare support for its NestJS.
  npm install --prefix . --ignore-scripts --legacy-peer-deps --no-audit --no-fund \
    rate-limit-redis@6.0.2 express-slow-down@3.1.1 express-rate-limit@8.7.6 @nest-lab/throttler-storage-redis@1.2.0 \
    @socket.io/redis-emitter@5.1.0
  provide "REDIS_SERVER=$PWD/conda/bin/redis-server" "REDIS_STORES=$PWD"
}

# What the migration guides describe, besides the development dependencies.
install_libraries() {
  micromamba create --yes --quiet --prefix "$PWD/conda" --override-channels --channel conda-forge postgresql=18
  npm install --prefix . --ignore-scripts --no-audit --no-fund redlock@5.0.0-beta.2 cron@5.0.1 pg@8.23.1
  provide "MIGRATION_LIBRARIES=$PWD" "POSTGRES_BIN=$PWD/conda/bin"
}

install_postgres() {
  micromamba create --yes --quiet --prefix "$PWD/conda" --override-channels --channel conda-forge postgresql=18
  # Unpacked rather than installed, because the package starts a service. Only its libraries are installed.
  apt-get download pgbouncer || { as_root apt-get update -q && apt-get download pgbouncer; }
  dpkg --extract pgbouncer_*.deb .
  # shellcheck disable=SC2046 # one word for each package
  usr/sbin/pgbouncer --version || as_root env DEBIAN_FRONTEND=noninteractive apt-get install -yq --no-install-recommends \
    $(dpkg --field pgbouncer_*.deb Depends | grep -oE '(^|, )lib[a-z0-9.+-]+' | tr -d ,)
  provide "POSTGRES_BIN=$PWD/conda/bin" "PGBOUNCER=$PWD/usr/sbin/pgbouncer"
}

# The queues that the outbox is compared with, and the database libraries that are not development dependencies.
install_outbox() {
  npm install --prefix . --ignore-scripts --no-audit --no-fund \
    pg-boss@12.45.0 graphile-worker@0.18.1 knex@3.3.0 prisma@7.10.1 @prisma/client@7.10.1 @prisma/adapter-pg@7.10.1 \
    @prisma/orm-postgres@8.0.1 typeorm@1.1.4 @mikro-orm/postgresql@7.2.16 sequelize@6.37.8 pg-promise@12.7.1 kysely@0.29.10 \
    slonik@49.10.9 @electric-sql/pglite@0.6.4
  # Only Prisma 7 generates a client, with the CLI of its own version. That needs no schema engine, which Prisma would download.
  printf 'generator client {\n  provider = "prisma-client-js"\n}\ndatasource db {\n  provider = "postgresql"\n}\n' >schema.prisma
  printf 'model Order {\n  id Int @id\n  @@map("orders")\n}\n' >>schema.prisma
  CHECKPOINT_DISABLE=1 PRISMA_SCHEMA_ENGINE_BINARY=$(type -P true) node_modules/.bin/prisma generate --schema schema.prisma
  provide "OUTBOX_LIBRARIES=$PWD"
}

# Earlier versions that many applications still have, and that behave differently.
install_old-drivers() {
  npm install --prefix . --ignore-scripts --no-audit --no-fund postgres@3.4.13 kysely@0.27.6
  provide "OLD_DRIVERS=$PWD"
}

# What applications use together with BullMQ. Their peer dependencies resolve to the repository's own.
install_bullmq() {
  npm install --prefix . --ignore-scripts --legacy-peer-deps --no-audit --no-fund \
    @nestjs/bullmq@12.0.2 @bull-board/api@9.16.0 @bull-board/express@9.16.0 @bull-board/ui@9.16.0
  provide "BULLMQ_LIBRARIES=$PWD"
}

# Both versions of Keyv, its test suite, and what builds on it. The benchmark compares with @keyv/redis.
install_keyv() {
  npm install --prefix . --ignore-scripts --legacy-peer-deps --no-audit --no-fund \
    keyv@5.6.0 keyv6@npm:keyv@6.3.0 @keyv/test-suite@2.1.2 @keyv/redis@5.1.6 cache-manager@7.2.12 @nestjs/cache-manager@12.0.6 \
    better-auth@1.7.33
  npm install --prefix 6 --ignore-scripts --no-audit --no-fund keyv@6.3.0 @keyv/redis@6.3.0 cacheable@3.0.0
  provide "KEYV_LIBRARIES=$PWD"
}

install_rocksdb() {
  npm install --prefix . --ignore-scripts --no-audit --no-fund @harperfast/rocksdb-js@2.18.0
  provide "ROCKSDB_LIBRARIES=$PWD"
}

# The previous major version, whose queues importFromRedis() reads.
install_bullmq-5() {
  npm install --prefix . --ignore-scripts --no-audit --no-fund bullmq@5.81.6 bullmq-5.34@npm:bullmq@5.34.10
  provide "BULLMQ5_LIBRARIES=$PWD"
}

# Libraries that install signal handlers.
install_shutdown() {
  npm install --prefix . --ignore-scripts --no-audit --no-fund close-with-grace@2.5.0 signal-exit@4.1.0
  provide "SHUTDOWN_LIBRARIES=$PWD"
}

install_nextjs() {
  npm install --prefix . --ignore-scripts --no-audit --no-fund next@16.5.3 react@19.3.1 react-dom@19.3.1
  provide "NEXTJS=$PWD"
}

install_tinyproxy() {
  apt_install tinyproxy=tinyproxy-bin
  provide "PROXY_TINYPROXY=$(command -v tinyproxy)"
}

# The base package has the program, and no service.
install_dnsmasq() {
  apt_install /usr/sbin/dnsmasq=dnsmasq-base ip=iproute2
  provide "DNSMASQ=/usr/sbin/dnsmasq"
}

install_chromium() { apt_install chromium=chromium; }

install_spin() {
  # Spin generates its verifiers in C. It is unpacked rather than installed, so that the cache has it.
  apt_install gcc=build-essential
  apt-get download spin || { as_root apt-get update -q && apt-get download spin; }
  dpkg --extract spin_*.deb .
  provide "SPIN=$PWD/usr/bin/spin"
}

install_proxies() {
  # Unpacked rather than installed, because the packages start services. Only HAProxy's libraries are installed.
  local libraries
  apt-get download nginx haproxy || { as_root apt-get update -q && apt-get download nginx haproxy; }
  for package in *.deb; do dpkg --extract "$package" .; done
  libraries=$(dpkg --field haproxy_*.deb Depends | grep -oE '\blib[a-z0-9.+-]+')
  # shellcheck disable=SC2086 # one word for each package
  usr/sbin/haproxy -v || as_root env DEBIAN_FRONTEND=noninteractive apt-get install -yq --no-install-recommends $libraries
  provide "PROXY_NGINX=$PWD/usr/sbin/nginx" "PROXY_HAPROXY=$PWD/usr/sbin/haproxy"
}

install_monitoring() {
  apt_install strace=strace prlimit=util-linux
  # Unpacked rather than installed, because Prometheus's package starts a service.
  apt-get download prometheus libfaketime || { as_root apt-get update -q && apt-get download prometheus libfaketime; }
  for package in *.deb; do dpkg --extract "$package" .; done
  provide "PROMETHEUS=$PWD/usr/bin/prometheus" "LIBFAKETIME=$(find "$PWD" -name libfaketimeMT.so.1)"
}

install_etcd-3.4() {
  # Unpacked rather than installed, because the package starts a service on port 2379.
  apt-get download etcd-server etcd-client || { as_root apt-get update -q && apt-get download etcd-server etcd-client; }
  for package in *.deb; do dpkg --extract "$package" .; done
  usr/bin/etcd --version | grep -F 'Version: 3.4.'
  provide "PATH=$PWD/usr/bin"
}

install_etcd-3.6() {
  go mod init peer
  go get go.etcd.io/etcd/server/v3@v3.6.18
  go build -o etcd go.etcd.io/etcd/server/v3
  provide "ETCD_3_6=$PWD/etcd"
}

install_etcd-3.7() {
  go -C "$1" build -o "$PWD/" . go.etcd.io/etcd/etcdctl/v3
  provide "NEWEST_ETCD=$PWD/etcd-peer" "NEWEST_ETCDCTL=$PWD/etcdctl"
}

install_etcdutl() {
  go mod init peer
  go get go.etcd.io/etcd/etcdutl/v3@v3.7.5
  go build -o etcdutl go.etcd.io/etcd/etcdutl/v3
  provide "NEWEST_ETCDUTL=$PWD/etcdutl"
}

install_etcd-tests() {
  copy_module "go.etcd.io/etcd/tests/v3@$(sed -n 's|^\tgo.etcd.io/etcd/server/v3 ||p' "$1/go.mod")"
  # The module replaces its siblings with relative paths, which do not exist beside the copy.
  sed -i.orig '/^toolchain /d; / => \.\.\//d' module/go.mod
  go -C module test -mod=mod -vet=off -c -tags e2e -o common/auth-tests ./common
  go -C module test -mod=mod -vet=off -c -o e2e/auth-tests ./e2e
  provide "ETCD_AUTH_TESTS=$PWD/module"
}

install_robustness() {
  go -C "$1" build -o "$PWD/driver" .
  provide "ETCD_ROBUSTNESS=$PWD/driver"
}

install_porcupine() {
  go -C "$1" build -o "$PWD/checker" .
  provide "PORCUPINE=$PWD/checker"
}

install_kubernetes() {
  copy_module k8s.io/apiserver@v0.38.0
  # The storage tests start etcd through this package. The replacement starts d-engine instead.
  cp "$1/test_server.go" module/pkg/storage/etcd3/testserver/
  go -C module/pkg/storage/etcd3 test -vet=off -c -o storage-tests .
  provide "KUBERNETES_STORAGE_TESTS=$PWD/module/pkg/storage/etcd3/storage-tests"
}

install_apiserver() {
  micromamba create --yes --quiet --prefix "$PWD/conda" --override-channels --channel conda-forge kubernetes-server=1.34
  provide "KUBE_APISERVER=$PWD/conda/bin/kube-apiserver"
}

install_compose() {
  micromamba create --yes --quiet --prefix "$PWD/conda" --override-channels --channel conda-forge docker-compose
  provide "DOCKER_COMPOSE=$(find "$PWD/conda" -name docker-compose -executable ! -type d -print -quit)"
}

install_go-clients() {
  go -C "$1" build -o "$PWD/etcd-client" .
  provide "ETCD_GO_CLIENT=$PWD/etcd-client"
}

# Also has what the gRPC guide installs. Its test compiles the guide's program in a copy of this module, from the build cache.
install_go-recipes() {
  go -C "$1" build -o "$PWD/bin/" . tool
  provide "GO_RECIPES=$PWD/bin/go-recipes" "GO_RECIPES_GOPATH=$GOPATH" "GO_RECIPES_GOCACHE=$GOCACHE" "GO_RECIPES_GOFLAGS=$GOFLAGS"
}

install_py-recipes() {
  python3 -m venv venv
  venv/bin/pip install --no-compile grpcio-tools aetcd==1.0.0 etcd3gw==2.8.0
  # grpcio-tools contains the protobuf compiler, but has no command for it.
  printf '#!/bin/sh\nexec "%s" -m grpc_tools.protoc "$@"\n' "$PWD/venv/bin/python" >venv/bin/protoc
  chmod +x venv/bin/protoc
  provide "PYTHON_RECIPES=$PWD/venv/bin/python"
}

install_grpc-go() {
  go -C "$1" build -o "$PWD/go-peer" .
  provide "RPC_GO_PEER=$PWD/go-peer"
}

install_h2spec() {
  go mod init peer
  go get github.com/summerwind/h2spec/cmd/h2spec@v2.2.1+incompatible
  go build -o h2spec github.com/summerwind/h2spec/cmd/h2spec
  provide "RPC_H2SPEC=$PWD/h2spec"
}

install_python() {
  python3 -m venv venv
  # etcd3's generated messages need the protobuf runtime of their time.
  venv/bin/pip install --no-compile grpcio etcd3 'protobuf<3.21'
  # etcd3-py is also imported as etcd3, so it gets a directory of its own.
  venv/bin/pip install --no-compile --target etcd3-py etcd3-py
  venv/bin/pip install --no-compile --target patroni 'patroni[etcd3,psycopg3]==4.1.6'
  provide "RPC_PYTHON=$PWD/venv/bin/python" "ETCD_PYTHON=$PWD/venv/bin/python"
  provide "ETCD_PYTHON_GATEWAY=$PWD/etcd3-py" "ETCD_PYTHON_PATRONI=$PWD/patroni"
}

# Unpacks a library's source distribution, which has its tests, and installs it with the remaining arguments.
python_suite() {
  local name=${1%==*}
  python3 -m venv "$name/venv"
  "$name/venv/bin/pip" download --no-deps --no-binary "$name" "$1"
  tar --extract --file "${1/==/-}.tar.gz" --directory "$name" --strip-components 1
  "$name/venv/bin/pip" install --no-compile pytest==9.2.0 "$@"
}

install_py-suites() {
  python_suite aetcd==1.0.0 pytest-asyncio==1.5.0 pytest-mock==3.17.0
  python_suite etcd3==0.12.0 'protobuf<3.21' tenacity==6.1.0 hypothesis==6.179.0 mock==5.2.0
  python_suite etcd3gw==2.8.0 oslotest==6.2.0
  provide "ETCD_PYTHON_SUITES=$PWD"
}

install_openapi() {
  python3 -m venv venv
  venv/bin/pip install --no-compile schemathesis==4.32.5
  provide "SCHEMATHESIS=$PWD/venv/bin/schemathesis"
}

install_java() {
  mvn -q -B -f "$1/pom.xml" -Dmaven.repo.local="$cache/.m2" validate dependency:build-classpath -Dmdep.outputFile="$PWD/class-path"
  javac --release 25 -d classes -cp "$(cat class-path)" "$1/JetcdClient.java"
  provide "ETCD_JAVA_CLASS_PATH=$(cat class-path):$PWD/classes"
}

install_rust() {
  # The client generates its messages with protoc.
  apt_install protoc=protobuf-compiler
  CARGO_PROFILE_DEV_DEBUG=false cargo build --locked --manifest-path "$1/Cargo.toml" --target-dir target
  mv target/debug/d-engine-peer .
  rm -rf target
  provide "D_ENGINE_TEST_RUST_CLIENT=$PWD/d-engine-peer"
}

install() {
  local peer=$1 needs=$2 sources=$3 stamp began=$SECONDS
  local directory=$cache/$peer
  stamp=$({ echo "$root"; declare -f "install_$peer"; [[ -z $sources ]] || find "$sources" -type f | sort | while read -r file; do cat "$file"; done; } | cksum)
  # System packages are not in the cache, so a recipe that provides nothing checks them every time.
  if [[ -f $directory/env && -f $directory/stamp && $(<"$directory/stamp") == "$stamp" ]]; then return 0; fi
  if ! command -v "$needs" >/dev/null; then
    echo "peer $peer: skipped, because $needs is not installed"
    return 0
  fi
  rm -rf "$directory"
  mkdir -p "$directory"
  # Not in a condition, where bash would ignore -e.
  (set -e; cd "$directory"; "install_$peer" "$sources") </dev/null >"$cache/$peer.log" 2>&1
  local status=$?
  if [[ $status -ne 0 ]]; then
    rm -rf "$directory"
    echo "peer $peer: FAILED, see .peers/$peer.log"
    tail -n 5 "$cache/$peer.log" | sed 's/^/  /'
    return 1
  fi
  echo "$stamp" >"$directory/stamp"
  echo "peer $peer: installed ($((SECONDS - began)) s)"
}

known=$(awk 'NF { printf " %s", $1 }' <<<"$peers")
for peer; do
  if [[ "$known " != *" $peer "* ]]; then
    echo "unknown peer $peer; the peers are:$known" >&2
    exit 2
  fi
done

status=0
while read -r peer needs sources; do
  if [[ -n $peer && ($# -eq 0 || " $* " == *" $peer "*) ]]; then
    install "$peer" "$needs" "$sources"
    # shellcheck disable=SC2181 # as in install(): a condition would disable -e in the recipe
    [[ $? -eq 0 ]] || status=1
  fi
done <<<"$peers"
exit $status

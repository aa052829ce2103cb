#!/usr/bin/env bash
# Builds the programs for this machine with the installed toolchain, and packs them into target/packages: an archive,
# a Debian package and two container images. Needs Rust, the C build tools, Python, dpkg-deb and mdbook:
#
#   deploy/package/build.sh
#
# The default, PROFILE=pgo, makes the fastest programs: it builds a server that records a profile, runs the benchmarks on it, and builds
# again. It uses compiler flags from RUSTFLAGS, but not those in cargo's configuration. It needs rustup's component llvm-tools, and without
# that the default is PROFILE=dist, which has only link-time optimization. PROFILE=release has neither, and ends much sooner.
#
# To build only the programs, as PROFILE=pgo does, and print their paths:
#
#   deploy/package/build.sh --pgo
#
# For another target, with the tools that install.md lists:
#
#   deploy/package/build.sh --target aarch64-unknown-linux-musl
#
# The benchmarks cannot run those programs, so their default is PROFILE=dist, and PROFILE=pgo does not work.
# Other targets use musl, because their programs must be static. With a static glibc, they would crash when they look
# up a name on a host with another glibc. musl's slow allocator does not matter: src/bin/quorate.rs sets another one.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

host=$(rustc -vV | sed -n 's/^host: //p')
target=$(realpath --canonicalize-missing "${CARGO_TARGET_DIR:-target}")
optimized=$target/$host/dist
profdata=$(rustc --print sysroot)/lib/rustlib/$host/bin/llvm-profdata

commit=()
if [ -e .git ]; then
    commit=("QUORATE_EXACT_COMMIT=$(git rev-parse --short=12 HEAD)")
    if [ -n "$(git status --porcelain --untracked-files=no)" ]; then commit[0]+=+; fi
fi

fail() {
    echo "build.sh: $1" >&2
    exit 1
}

# Runs cargo for programs that are shipped. Their version names the commit.
cargo_with_commit() { env "${commit[@]}" cargo "$1" --locked --target-dir "$target" "${@:2}"; }

# cargo_with_flag FLAG COMMAND ARGUMENT...: because of --target, the compiler flag does not apply to build scripts.
cargo_with_flag() {
    local flags
    read -r -a flags <<< "${RUSTFLAGS-}"
    flags+=("$1")
    # Unlike RUSTFLAGS, this variable allows spaces in a flag, which contains a path.
    CARGO_ENCODED_RUSTFLAGS=$(IFS=$'\x1f' && echo "${flags[*]}") cargo_with_commit "$2" --profile dist --target "$host" "${@:3}"
}

# train SERVER: the compiler makes code that has not run small instead of fast. So this covers both APIs, a secret, a restart
# and rare heartbeats.
train() {
    local benchmark=(cargo bench --locked --target-dir "$target" --bench cluster -- --quorate-only --out "${1%/*}")
    local advice="the training has failed: try again, or use PROFILE=dist"
    "$1" cert secret > "$1.secret"
    cat > "$1-with-secret" << 'END'
#!/bin/sh
server=${0%-with-secret}
ETCD_CLUSTER_SECRET_FILE=$server.secret exec "$server" "$@"
END
    chmod +x "$1-with-secret"
    "${benchmark[@]}" --quorate "$1" --rounds 1 --seconds 1 || fail "$advice"
    "${benchmark[@]}" --quorate "$1" --quick --faults catch-up || fail "$advice"
    "${benchmark[@]}" --quorate "$1-with-secret" --rounds 1 --seconds 1 --v3 put1,put64,swap64,range64,put64-watched,pages,watchers,leases ||
        fail "$advice"
    LLVM_PROFILE_FILE=${1%/*}/heartbeats-%m.raw TMPDIR=${1%/*} python3 benches/usual_fleet.py --quorate "$1-with-secret" --quorate-only \
        --phases open connect --rounds 1 --seconds 10 || fail "$advice"
}

# The compiler in the PATH need not be rustup's.
install_profdata() { [ -x "$profdata" ] || { rustup component add llvm-tools >&2 && [ -x "$profdata" ]; }; }

# best_profile TRIPLE
best_profile() {
    if [ "$1" != "$host" ]; then
        echo dist
    elif install_profdata; then
        echo pgo
    else
        echo "build.sh: warning: without rustup's component llvm-tools, the programs will be slower" >&2
        echo dist
    fi
}

# Builds both programs into `optimized`.
build_with_profile() {
    local profiles=$target/profiles profile heartbeats
    install_profdata || fail "needs rustup's component llvm-tools, or PROFILE=dist"
    # Old profiles do not match the new build.
    rm -rf "$profiles"
    mkdir -p "$profiles"
    [ "$(stat --file-system --format %T "$profiles")" != tmpfs ] || fail "the training needs $target on a disk: set CARGO_TARGET_DIR, or PROFILE=dist"
    # The counters are already in the libraries, so the last step needs no optimization. With counters, rustc keeps unused functions,
    # and some of them call algorithms that our OpenSSL lacks. The second build warns that the profile of `main` does not match.
    cargo_with_flag "-Cprofile-generate=$profiles" rustc --bin quorate -- -Copt-level=0 -Clink-arg=-Wl,--gc-sections
    mv "$optimized/quorate" "$profiles/quorate"
    train "$profiles/quorate"

    # The other benchmarks make far more requests, so the heartbeats get a higher weight.
    heartbeats=("$profiles"/heartbeats-*.raw)
    "$profdata" merge --output "$profiles/merged" "$profiles"/*.profraw "${heartbeats[@]/#/--weighted-input=50,}"
    # The name contains a checksum, because cargo only rebuilds when the flag changes, not when the file does.
    profile=$profiles/$(sha256sum "$profiles/merged" | cut -c 1-16).profdata
    mv "$profiles/merged" "$profile"
    cargo_with_flag "-Cprofile-use=$profile" build --bins
}

# build_packages TRIPLE
build_packages() {
    local triple=$1 profile=${PROFILE:-$(best_profile "$1")} arch programs native
    case $triple in
        x86_64-*) arch=amd64 ;;
        aarch64-*) arch=arm64 ;;
        *) fail "there are no packages for $triple" ;;
    esac
    command -v dpkg-deb > /dev/null || fail "needs dpkg-deb"
    command -v mdbook > /dev/null || fail "needs mdbook: cargo install --locked mdbook"
    if [ "$triple" != "$host" ]; then
        command -v cargo-zigbuild > /dev/null || fail "needs cargo-zigbuild, see install.md"
        # Every target needs the programs of this machine, because they print the manual pages.
        cargo_with_commit build --release --bins
        cargo_with_commit zigbuild --profile "$profile" --bins --target "$triple"
        native=$target/release programs=$target/$triple/$profile
    else
        if [ "$profile" = pgo ]; then
            build_with_profile
            native=$optimized
        else
            cargo_with_commit build --profile "$profile" --bins
            native=$target/$profile
        fi
        # Without names of functions, a program has a tenth of the size. The message of a crash still names the line.
        programs=$target/stripped
        install -D --strip --target-directory "$programs" "$native"/{quorate,etcdctl}
    fi
    deploy/package/package.py --programs "$programs" --run "$native" --arch "$arch" --out "$target/packages"
}

case $* in
    '') build_packages "$host" ;;
    '--target '*-linux-musl) build_packages "$2" ;;
    --pgo)
        build_with_profile
        printf '%s\n' "$optimized"/{quorate,etcdctl}
        ;;
    *)
        echo "usage: deploy/package/build.sh [--pgo | --target ARCH-unknown-linux-musl]" >&2
        exit 2
        ;;
esac

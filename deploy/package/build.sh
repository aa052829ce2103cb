#!/usr/bin/env bash
# Builds the programs for this machine with the installed toolchain, and packs them into target/packages: an archive,
# a Debian package and two container images. Needs Rust, the C build tools, Python, dpkg-deb and mdbook:
#
#   deploy/package/build.sh
#
# PROFILE=dist adds link-time optimization, which takes much longer.
#
# For another target, with the tools that install.md lists:
#
#   deploy/package/build.sh --target aarch64-unknown-linux-musl
#
# Other targets use musl, because their programs must be static. With a static glibc, they would crash when they look
# up a name on a host with another glibc. musl's slow allocator does not matter: src/bin/quorate.rs sets another one.
#
# To build only the programs, with profile-guided optimization:
#
#   deploy/package/build.sh --pgo
#
# This takes several times as long as a normal build, and prints the paths of the programs. The server needs about
# 10 % less processor time than the one of `cargo build --profile dist`. Uses compiler flags from
# RUSTFLAGS, but not those in cargo's configuration.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

host=$(rustc -vV | sed -n 's/^host: //p')
target=$(realpath --canonicalize-missing "${CARGO_TARGET_DIR:-target}")

if [ -e .git ]; then
    QUORATE_EXACT_COMMIT=$(git rev-parse --short=12 HEAD)
    # The suite for releases changes its record while it tests the packages.
    if [ -n "$(git status --porcelain --untracked-files=no -- . :!benches/results/release.md)" ]; then QUORATE_EXACT_COMMIT+=+; fi
    export QUORATE_EXACT_COMMIT
fi

# build_packages TRIPLE
build_packages() {
    local triple=$1 profile=${PROFILE:-release} programs arch
    case $triple in
        x86_64-*) arch=amd64 ;;
        aarch64-*) arch=arm64 ;;
        *) echo "build.sh: there are no packages for $triple" >&2; exit 1 ;;
    esac
    command -v dpkg-deb > /dev/null || { echo "build.sh: needs dpkg-deb" >&2; exit 1; }
    command -v mdbook > /dev/null || { echo "build.sh: needs mdbook: cargo install --locked mdbook" >&2; exit 1; }
    # Every target needs the programs of this machine, because they print the manual pages.
    cargo build --locked --profile "$profile" --bins --target-dir "$target"
    # Without names of functions, a program has a tenth of the size. The message of a crash still names the line.
    if [ "$triple" != "$host" ]; then
        command -v cargo-zigbuild > /dev/null || { echo "build.sh: needs cargo-zigbuild, see install.md" >&2; exit 1; }
        cargo zigbuild --locked --profile "$profile" --bins --target "$triple" --target-dir "$target"
        programs=$target/$triple/$profile
    else
        programs=$target/stripped
        install -D --strip --target-directory "$programs" "$target/$profile"/{quorate,etcdctl}
    fi
    deploy/package/package.py --programs "$programs" --run "$target/$profile" --arch "$arch" --out "$target/packages"
}

# build FLAG ARGUMENT...: runs cargo build with a compiler flag. Because of --target, the flag does
# not apply to build scripts.
build() {
    local flags
    read -r -a flags <<< "${RUSTFLAGS-}"
    flags+=("$1")
    # Unlike RUSTFLAGS, this variable allows spaces in a flag, which contains a path.
    CARGO_ENCODED_RUSTFLAGS=$(IFS=$'\x1f' && echo "${flags[*]}") \
        cargo build --locked --profile dist --target "$host" --target-dir "$target" "${@:2}"
}

# Builds an instrumented server, runs the benchmarks on it for a minute to record a profile, and builds
# both programs with this profile.
build_with_profile() {
    local built=$target/$host/dist profiles=$target/profiles merge profile
    merge=$(rustc --print sysroot)/lib/rustlib/$host/bin/llvm-profdata
    if [ ! -x "$merge" ]; then rustup component add llvm-tools; fi
    # Old profiles do not match the new build.
    rm -rf "$profiles" "$built"
    mkdir -p "$profiles"
    build "-Cprofile-generate=$profiles" --bin quorate
    mv "$built/quorate" "$profiles/quorate"
    cargo bench --locked --bench cluster -- \
        --quorate-only --quorate "$profiles/quorate" --rounds 1 --seconds 1 --out "$profiles"

    "$merge" merge --output "$profiles/merged" "$profiles"/*.profraw
    # The name contains a checksum, because cargo only rebuilds when the flag changes, not when the
    # file does.
    profile=$profiles/$(sha256sum "$profiles/merged" | cut -c 1-16).profdata
    mv "$profiles/merged" "$profile"
    build "-Cprofile-use=$profile" --bins
    echo "$built/quorate"
    echo "$built/etcdctl"
}

case $* in
    '') build_packages "$host" ;;
    '--target '*-linux-musl) build_packages "$2" ;;
    --pgo) build_with_profile ;;
    *)
        echo "usage: deploy/package/build.sh [--pgo | --target PROCESSOR-unknown-linux-musl]" >&2
        exit 2
        ;;
esac

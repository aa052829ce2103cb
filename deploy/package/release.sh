#!/usr/bin/env bash
# Finishes a release: checks that everything is prepared, writes the checksums, and creates the tag.
# CONTRIBUTING.md describes the steps before and after.
#
#   deploy/package/release.sh VERSION
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

[ $# -eq 1 ] || { echo "usage: deploy/package/release.sh VERSION" >&2; exit 2; }
version=$1
packages=$(realpath --canonicalize-missing "${CARGO_TARGET_DIR:-target}")/packages
fail() {
    echo "release: $1" >&2
    exit 1
}

[ -z "$(git status --porcelain)" ] || fail "there are changes that are not committed"
grep -qx "version = \"$version\"" Cargo.toml || fail "Cargo.toml has another version"
[ -e "tests/recorded/$version.tar.gz" ] || fail "tests/recorded/$version.tar.gz is missing"
if git rev-parse --quiet --verify "refs/tags/v$version" > /dev/null; then fail "the tag v$version exists"; fi
# The section of this version, up to the next one.
notes=$(awk -v heading="## $version" 'index($0, "## ") == 1 { found = index($0, heading " ") == 1; next } found' CHANGELOG.md)
[ -n "$notes" ] || fail "CHANGELOG.md has no section '## $version (DATE)'"

for package in "$packages/quorate_${version}_"*.deb; do
    [ -e "$package" ] || fail "$package is missing: run deploy/package/build.sh"
    # The version of a program names its commit. `grep --quiet` would end before tar does.
    dpkg-deb --fsys-tarfile "$package" | tar --extract --to-stdout ./usr/bin/quorate \
        | grep --text --fixed-strings "$(git rev-parse --short=12 HEAD)" > /dev/null \
        || fail "$package is not of this commit: run deploy/package/build.sh"
done

(cd "$packages" && sha256sum -- *"$version"*.tar* *"$version"*.deb > SHA256SUMS)
git tag --annotate "v$version" --cleanup=verbatim --message "Quorate $version" --message "$notes"
cat << END
Created the tag v$version. Now publish it, together with the files in $packages:

  git push origin v$version
END

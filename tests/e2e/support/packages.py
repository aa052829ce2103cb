"""Builds the packages, and unpacks their container images."""

import json
import pathlib

from support.checking import expect_equal

REPOSITORY = pathlib.Path(__file__).resolve().parents[3]


def build_packages(ctx):
    """Packs the programs that this run checks, without their debug information."""
    programs = ctx.dir / "programs"
    programs.mkdir()
    for name in ("quorate", "etcdctl"):
        done = ctx.run("strip", "-o", programs / name, ctx.programs[name])
        expect_equal(done.returncode, 0, f"strip: {done.stderr}")
    packages = ctx.dir / "packages"
    build = REPOSITORY / "deploy/package/package.py"
    done = ctx.run(build, "--programs", programs, "--arch", "amd64", "--out", packages, "--fast", timeout=240)
    expect_equal(done.returncode, 0, f"package.py: {done.stderr}")
    return packages


def unpack_image(ctx, archive):
    """Returns the directory with the files of a container image, and its settings."""
    unpacked, root = ctx.dir / "image", ctx.dir / "root"

    def unpack(archive, directory):
        directory.mkdir()
        done = ctx.run("tar", "--extract", "--same-owner", "--file", archive, "--directory", directory)
        expect_equal(done.returncode, 0, f"tar: {done.stderr}")

    def blob(descriptor):
        return unpacked / "blobs" / descriptor["digest"].replace(":", "/")

    unpack(archive, unpacked)
    [described] = json.loads((unpacked / "index.json").read_text())["manifests"]
    manifest = json.loads(blob(described).read_text())
    config = json.loads(blob(manifest["config"]).read_text())["config"]
    [layer] = manifest["layers"]
    unpack(blob(layer), root)
    return root, config

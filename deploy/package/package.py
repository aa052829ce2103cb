#!/usr/bin/env python3
"""Packs the programs: an archive, a Debian package and two container images.

    deploy/package/package.py --programs DIRECTORY --arch amd64 --out target/packages

Needs mdbook, but no container engine. The same programs and the same SOURCE_DATE_EPOCH result in the same files.
"""

import argparse
import gzip
import hashlib
import io
import json
import os
import pathlib
import re
import subprocess
import sys
import tarfile
import tempfile

import book

HERE = pathlib.Path(__file__).resolve().parent
DEPLOY, ROOT = HERE.parent, HERE.parents[1]
ARCHES = {"amd64": "x86_64", "arm64": "aarch64"}
# The user in the container image. It has no name on the host.
USER = 65532
# The program needrestart, which Ubuntu installs, would restart the members without asking the cluster.
NEEDRESTART = "etc/needrestart/conf.d/quorate.conf"
# The programs of the edition for etcd 3. src/tools/launchers.rs explains their content.
LAUNCHERS = {name: f"#!/usr/bin/quorate --launch={name}\n".encode() for name in ("etcd", "etcdctl", "etcdutl")}
EXAMPLES = {
    DEPLOY / folder / name: f"examples/{name}"
    for folder, names in (
        ("monitoring", ("alerts.yml", "dashboard.json")),
        ("systemd", ("cloud-config.yaml", "apache@.service", "apache-discovery@.service")),
    )
    for name in names
}
CERTIFICATES = "/etc/ssl/certs/ca-certificates.crt"
LAYER = "application/vnd.oci.image.layer.v1.tar+gzip"
MANIFEST = "application/vnd.oci.image.manifest.v1+json"
CONFIG = "application/vnd.oci.image.config.v1+json"


def parse_arguments():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--programs", metavar="DIR", type=pathlib.Path, required=True, help="contains quorate and etcdctl")
    parser.add_argument("--arch", choices=ARCHES, required=True, help="the architecture for which they were built")
    parser.add_argument("--run", metavar="DIR", type=pathlib.Path, help="the same programs for this machine, if --programs cannot run here")
    parser.add_argument("--out", metavar="DIR", type=pathlib.Path, required=True)
    parser.add_argument("--fast", action="store_true", help="for tests: compress less, and accept unoptimized programs")
    arguments = parser.parse_args()
    arguments.run = (arguments.run or arguments.programs).resolve()
    if not arguments.fast and b"unoptimized build" in output(arguments.run / "quorate", "version"):
        parser.error(f"{arguments.run / 'quorate'} is an unoptimized build: run deploy/package/build.sh")
    return arguments


def output(*argv):
    return subprocess.run(list(map(str, argv)), check=True, stdout=subprocess.PIPE, cwd=ROOT).stdout


def install(tree, path, content, mode=0o644):
    """Writes a file of the package. `content` is a path or bytes."""
    target = tree / path
    target.parent.mkdir(parents=True, exist_ok=True)
    target.write_bytes(content if isinstance(content, bytes) else content.read_bytes())
    target.chmod(mode)


def compressed(content, level=9):
    return gzip.compress(content, level, mtime=0)


def build_tree(tree, arguments):
    """The files of the Debian package, except for those in DEBIAN. The archive contains the same."""
    install(tree, "usr/bin/quorate", arguments.programs / "quorate", 0o755)
    # Not in usr/bin, because that is where the etcdctl of the distribution is.
    install(tree, "usr/lib/quorate/etcdctl", arguments.programs / "etcdctl", 0o755)
    (tree / "usr/bin/quoratectl").symlink_to("../lib/quorate/etcdctl")
    for name, launcher in LAUNCHERS.items():
        install(tree, f"usr/lib/quorate/etcd3/{name}", launcher, 0o755)
    for name, manual in (("quorate", "quorate"), ("etcdctl", "quoratectl")):
        program = arguments.run / name
        install(tree, f"usr/share/man/man1/{manual}.1.gz", compressed(output(program, "man")))
        for shell, path in (
            ("bash", f"bash-completion/completions/{manual}"),
            ("zsh", f"zsh/vendor-completions/_{manual}"),
            ("fish", f"fish/vendor_completions.d/{manual}.fish"),
        ):
            install(tree, f"usr/share/{path}", output(program, "completion", shell))
    for unit in (*DEPLOY.glob("systemd/quorate*.service"), *DEPLOY.glob("systemd/quorate*.timer")):
        install(tree, f"usr/lib/systemd/system/{unit.name}", unit)
    install(tree, "usr/lib/systemd/system-preset/80-quorate.preset", DEPLOY / "systemd/quorate.preset")
    install(tree, "usr/lib/sysusers.d/quorate.conf", DEPLOY / "systemd/quorate.sysusers")
    # `postinst` copies it to /etc/default. As a file of the package, it would stop upgrades without a terminal.
    install(tree, "usr/share/quorate/default", HERE / "default")
    install(tree, NEEDRESTART, HERE / "needrestart.conf")
    documents = "usr/share/doc/quorate"
    install(tree, f"{documents}/copyright", HERE / "copyright")
    install(tree, f"{documents}/NOTICES.gz", compressed(output(HERE / "notices.py")))
    install(tree, f"{documents}/changelog.gz", compressed((ROOT / "CHANGELOG.md").read_bytes()))
    for example, name in EXAMPLES.items():
        install(tree, f"{documents}/{name}", example)
    # The manual as text for a terminal, and as a book for a browser.
    pages = book.page_names()
    pictures = {path: f"html/{name}" for path, name in book.linked_files(pages).items() if path.suffix == ".svg"}
    for page, name in pages.items():
        install(tree, f"{documents}/{name}.gz", compressed(book.with_packaged_links(page, pages | EXAMPLES | pictures).encode()))
    book.build(tree / documents / "html")


def shared_libraries(program: pathlib.Path) -> list[pathlib.Path]:
    """The loader and the libraries that a program needs. A static program has none."""
    if b"NEEDED" not in output("readelf", "--dynamic", program.resolve()):
        return []
    return [pathlib.Path(path) for path in re.findall(r"(/\S+) \(0x", output("ldd", program.resolve()).decode())]


def resolves_names_in_image(program: pathlib.Path) -> bool:
    """Before 2.34, glibc loads its resolver at run time, so `shared_libraries` misses it."""
    return all(b"GLIBC_2.34" in output("readelf", "--version-info", path) for path in shared_libraries(program) if path.name == "libc.so.6")


def library_dependencies(*programs: pathlib.Path) -> str:
    """The Debian packages with the shared libraries of the programs, as the beginning of `Depends`."""
    versions = re.findall(rb"GLIBC_2\.(\d+)", output("readelf", "--version-info", *programs))
    return f"libc6 (>= 2.{max(map(int, versions))}), libgcc-s1, " if versions else ""


def add_control_files(tree, arch, version):
    size = sum(path.stat().st_size for path in tree.rglob("*") if path.is_file()) // 1024
    libraries = library_dependencies(tree / "usr/bin/quorate", tree / "usr/lib/quorate/etcdctl")
    control = (HERE / "control").read_text().format(version=version, arch=arch, size=size, libraries=libraries)
    files = sorted(path.relative_to(tree) for path in tree.glob("usr/**/*") if path.is_file() and not path.is_symlink())
    sums = (f"{hashlib.md5((tree / path).read_bytes(), usedforsecurity=False).hexdigest()}  {path}\n" for path in files)
    install(tree, "DEBIAN/md5sums", "".join(sums).encode())
    install(tree, "DEBIAN/control", control.encode())
    install(tree, "DEBIAN/conffiles", f"/{NEEDRESTART}\n".encode())
    for script in ("postinst", "prerm", "postrm"):
        install(tree, f"DEBIAN/{script}", HERE / script, 0o755)


class Archive:
    """A tar archive whose content does not depend on the time or on the user."""

    def __init__(self, epoch):
        self.epoch, self.file = epoch, io.BytesIO()
        self.tar = tarfile.open(fileobj=self.file, mode="w", format=tarfile.PAX_FORMAT)

    def add(self, name, content=None, mode=0o755, owner=0, link=None):
        """Adds a file, a link, or a directory if there is no content."""
        entry = tarfile.TarInfo(name)
        entry.mode, entry.uid, entry.gid, entry.mtime = mode, owner, owner, self.epoch
        entry.type = tarfile.SYMTYPE if link else tarfile.DIRTYPE if content is None else tarfile.REGTYPE
        entry.linkname = link or ""
        entry.size = len(content or b"")
        self.tar.addfile(entry, io.BytesIO(content or b""))

    def add_hard_link(self, name: str, target: str) -> None:
        entry = tarfile.TarInfo(name)
        entry.mode = 0o755
        entry.mtime = self.epoch
        entry.type = tarfile.LNKTYPE
        entry.linkname = target
        self.tar.addfile(entry)

    def add_tree(self, tree, prefix=""):
        for path in sorted(tree.rglob("*")):
            name = f"{prefix}{path.relative_to(tree)}"
            if path.is_symlink():
                self.add(name, link=os.readlink(path))
            else:
                self.add(name, path.read_bytes() if path.is_file() else None, path.stat().st_mode & 0o777)

    def content(self):
        self.tar.close()
        return self.file.getvalue()


def add_quorate(layer: "Archive", programs: pathlib.Path) -> dict[str, object]:
    """Adds the files that only the usual image has. Returns how it runs."""
    layer.add("usr/bin/etcdctl", (programs / "etcdctl").read_bytes())
    layer.add("var/lib/quorate", mode=0o700, owner=USER)
    return {
        "User": f"{USER}:{USER}", "Entrypoint": ["/usr/bin/quorate"], "WorkingDir": "/var/lib/quorate",
        "Env": ["PATH=/usr/bin", "ETCD_DATA_DIR=/var/lib/quorate"],
        "Volumes": {"/var/lib/quorate": {}}, "ExposedPorts": {"4001/tcp": {}, "7001/tcp": {}},
    }  # fmt: skip


def add_etcd3(layer: "Archive") -> dict[str, object]:
    """The same for the edition for etcd 3. It has the paths, the user and the command of etcd's image."""
    for directory in ("usr/local", "usr/local/bin", "var/etcd", "var/lib/etcd"):
        layer.add(directory)
    layer.add("usr/local/bin/etcd", LAUNCHERS["etcd"])
    # Scripts copy these to the host, where a launcher would lack its program.
    for name in ("etcdctl", "etcdutl"):
        layer.add_hard_link(f"usr/local/bin/{name}", "usr/bin/quorate")
    return {
        "User": "0:0", "Cmd": ["/usr/local/bin/etcd"], "WorkingDir": "/var/lib/etcd",
        "Env": ["PATH=/usr/local/bin:/usr/bin"], "ExposedPorts": {"2379/tcp": {}, "2380/tcp": {}},
    }  # fmt: skip


def image(programs, tree, arch, version, epoch, level, is_etcd3=False):
    """A container image that `docker load`, `podman load` and `skopeo` can read."""
    layer = Archive(epoch)
    for directory in ("etc", "etc/ssl", "etc/ssl/certs", "usr", "usr/bin", "usr/share", "usr/share/doc", "usr/share/doc/quorate", "var", "var/lib"):
        layer.add(directory)
    layer.add("etc/passwd", f"root:x:0:0::/:/sbin/nologin\nquorate:x:{USER}:{USER}::/var/lib/quorate:/sbin/nologin\n".encode(), 0o644)
    layer.add("etc/group", f"root:x:0:\nquorate:x:{USER}:\n".encode(), 0o644)
    # For a discovery URL with https.
    layer.add(CERTIFICATES.lstrip("/"), pathlib.Path(CERTIFICATES).read_bytes(), 0o644)
    layer.add("usr/bin/quorate", (programs / "quorate").read_bytes())
    for name in ("copyright", "NOTICES.gz"):
        layer.add(f"usr/share/doc/quorate/{name}", (tree / "usr/share/doc/quorate" / name).read_bytes(), 0o644)
    libraries = {path for name in ("quorate", "etcdctl") for path in shared_libraries(programs / name)}
    # The image has no ld.so.conf, so the library of a compiler outside the system needs one of the default directories.
    places = {path if re.match(r"(/usr)?/lib", str(path)) else pathlib.Path("/lib", path.name): path for path in libraries}
    for directory in sorted({str(parent).lstrip("/") for place in places for parent in place.parents} - {"", "usr"}):
        layer.add(directory)
    for place, path in sorted(places.items()):
        layer.add(str(place).lstrip("/"), path.read_bytes())
    for package in ("libc6", "libgcc-s1") if libraries else ():
        for licence in pathlib.Path("/usr/share/doc", package).glob("copyright"):
            layer.add(f"usr/share/doc/quorate/copyright-{package}", licence.read_bytes(), 0o644)
    # `quorate check` and `quorate backup --data-dir` work on a temporary copy.
    layer.add("tmp", mode=0o1777)
    settings = add_etcd3(layer) if is_etcd3 else add_quorate(layer, programs)
    labels = {"title": "Quorate", "version": version, "licenses": "Apache-2.0"}
    unpacked = layer.content()
    archive = Archive(epoch)
    archive.add("blobs")
    archive.add("blobs/sha256")

    def blob(kind, content):
        """Adds a blob. Returns its descriptor."""
        digest = hashlib.sha256(content).hexdigest()
        archive.add(f"blobs/sha256/{digest}", content, 0o644)
        return {"mediaType": kind, "digest": f"sha256:{digest}", "size": len(content)}

    def encoded(value):
        return json.dumps(value, sort_keys=True).encode()

    packed = blob(LAYER, compressed(unpacked, level))
    config = blob(CONFIG, encoded({
        "architecture": arch, "os": "linux",
        "config": settings | {"Labels": {f"org.opencontainers.image.{key}": value for key, value in labels.items()}},
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(unpacked).hexdigest()}"]},
    }))  # fmt: skip
    manifest = blob(MANIFEST, encoded({"schemaVersion": 2, "mediaType": MANIFEST, "config": config, "layers": [packed]}))
    tag = f"{version}-etcd3" if is_etcd3 else version
    # This is what engines mean by `quorate`. Podman would load the short name under another one, which Compose does not find.
    name = f"docker.io/library/quorate:{tag}"
    manifest["annotations"] = {"org.opencontainers.image.ref.name": tag, "io.containerd.image.name": name}
    archive.add("index.json", encoded({"schemaVersion": 2, "manifests": [manifest]}), 0o644)
    archive.add("oci-layout", encoded({"imageLayoutVersion": "1.0.0"}), 0o644)
    # For `docker load` of older versions.
    path = {key: value["digest"].replace("sha256:", "blobs/sha256/") for key, value in (("config", config), ("layer", packed))}
    archive.add("manifest.json", encoded([{"Config": path["config"], "RepoTags": [name], "Layers": [path["layer"]]}]), 0o644)
    return archive.content()


def main():
    arguments = parse_arguments()
    version = re.search(r'^version = "(.*)"', (ROOT / "Cargo.toml").read_text(), re.MULTILINE)[1]
    epoch = int(os.environ.get("SOURCE_DATE_EPOCH") or output("git", "log", "-1", "--format=%ct"))
    os.environ["SOURCE_DATE_EPOCH"] = str(epoch)  # dpkg-deb uses it
    os.umask(0o022)
    level = 1 if arguments.fast else 6
    arguments.out.mkdir(parents=True, exist_ok=True)
    made = []

    def write(name, content):
        (arguments.out / name).write_bytes(content)
        made.append(name)

    with tempfile.TemporaryDirectory() as directory:
        tree = pathlib.Path(directory) / "tree"
        tree.mkdir()
        build_tree(tree, arguments)
        archive = Archive(epoch)
        archive.add_tree(tree, f"quorate-{version}/")
        write(f"quorate-{version}-linux-{ARCHES[arguments.arch]}.tar.gz", compressed(archive.content(), level))
        for kind, is_etcd3 in (("image", False), ("image-etcd3", True)):
            if not resolves_names_in_image(arguments.programs / "quorate"):
                print(f"package.py: warning: no {kind}, because it needs glibc 2.34 or a musl target to resolve names", file=sys.stderr)
                continue
            write(f"quorate-{version}-{kind}-{arguments.arch}.tar", image(arguments.programs, tree, arguments.arch, version, epoch, level, is_etcd3))
        add_control_files(tree, arguments.arch, version)
        package = f"quorate_{version}_{arguments.arch}.deb"
        compression = ["-Zgzip", "-z1"] if arguments.fast else ["-Zxz"]
        output("dpkg-deb", "--root-owner-group", *compression, "--build", tree, arguments.out.resolve() / package)
        made.append(package)
    for name in made:
        print(arguments.out / name)


if __name__ == "__main__":
    main()

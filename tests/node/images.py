"""The images of the node. No registry is needed: Quorate's is that of its packages, and the others hold one program each."""

import hashlib
import json
import pathlib
import sys

from sandbox import output

PACKAGE = pathlib.Path(__file__).resolve().parents[2] / "deploy/package"
sys.path.append(str(PACKAGE))
from package import Archive, shared_libraries  # noqa: E402

REPOSITORY = "localhost/kubernetes"
BUSYBOX = f"{REPOSITORY}/busybox:1"
CONTROL_PLANE = ("kube-apiserver", "kube-controller-manager", "kube-scheduler")
# conda-forge's Kubernetes programs need the loader, although they have no libraries.
LOADER = pathlib.Path("/lib64/ld-linux-x86-64.so.2")
# kubeadm runs `pause -v` as a Job before an upgrade.
PAUSE = b'#!/bin/busybox sh\n[ "$1" = -v ] || exec /bin/busybox sleep 1000000\n'


def write_image(path, names, files, entrypoint=()):
    """Writes an image with one layer in the format of `docker save`."""
    layer = Archive(0)
    for directory in sorted({str(parent) for name in files for parent in pathlib.PurePath(name).parents} - {"."}):
        layer.add(directory)
    for name, content in files.items():
        layer.add(name, content)
    content = layer.content()
    config = {
        "architecture": "amd64", "os": "linux", "config": {"Env": ["PATH=/bin"], "Entrypoint": entrypoint},
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(content).hexdigest()}"]},
    }  # fmt: skip
    archive = Archive(0)
    archive.add("layer.tar", content)
    archive.add("config.json", json.dumps(config).encode())
    archive.add("manifest.json", json.dumps([{"Config": "config.json", "RepoTags": names, "Layers": ["layer.tar"]}]).encode())
    path.write_bytes(archive.content())


def program_files(program, libraries):
    return {f"bin/{program.name}": program.read_bytes()} | {str(path).lstrip("/"): path.read_bytes() for path in libraries}


def etcd_tag(tools):
    return output(tools / "etcd", "--version").split()[2] + "-0"


def build(tools, programs, directory):
    """Writes all images to `directory` as files `*image*.tar`."""
    output(PACKAGE / "package.py", "--programs", programs, "--arch", "amd64", "--out", directory, "--fast")
    kubeadm = tools / "conda/bin/kubeadm"
    version = output(kubeadm, "version", "--output=short").strip()
    listed = output(kubeadm, "config", "images", "list", f"--kubernetes-version={version}", f"--image-repository={REPOSITORY}")
    names = {name.split("/")[-1].split(":")[0]: name for name in listed.split()}
    for name in CONTROL_PLANE:
        write_image(directory / f"image-{name}.tar", [names[name]], program_files(tools / "conda/bin" / name, [LOADER]))
    etcd = program_files(tools / "etcd", shared_libraries(tools / "etcd"))
    write_image(directory / "image-etcd.tar", [f"{REPOSITORY}/etcd:{etcd_tag(tools)}"], etcd)
    files = {"bin/busybox": (tools / "debian/bin/busybox").read_bytes(), "pause": PAUSE}
    write_image(directory / "image-busybox.tar", [names["pause"], BUSYBOX], files, ["/pause"])
    (directory / "pause").write_text(names["pause"])


def build_service(program, directory):
    """Writes the image that the manifest of the example service names."""
    files = program_files(program, shared_libraries(program))
    write_image(directory / "image-service.tar", ["app:1"], files, [f"/bin/{program.name}"])

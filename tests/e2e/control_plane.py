"""An unchanged Kubernetes control plane on loopback, without nodes."""

import contextlib
import http.client
import json
import secrets
import ssl
import threading
import time
import urllib.parse

from checking import eventually, expect, expect_equal
from cluster import free_port
from programs import start

CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"
NETWORK_ERRORS = (OSError, http.client.HTTPException)


class ControlPlane:
    """An API server whose store is `members`, which use TLS."""

    def __init__(self, ctx, members, *flags):
        self.ctx, self.port, self.token = ctx, free_port(), secrets.token_hex()
        done = ctx.run(
            "openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-keyout", ctx.dir / "key",
            "-out", ctx.dir / "cert", "-subj", "/CN=test", "-addext", "subjectAltName=IP:127.0.0.1",
        )  # fmt: skip
        expect_equal(done.returncode, 0, f"openssl: {done.stderr}")
        (ctx.dir / "tokens").write_text(f"{self.token},admin,1,system:masters\n")
        self.tls, files = ssl.create_default_context(cafile=ctx.dir / "cert"), ctx.certificates
        self.server = start(
            ctx, "kube-apiserver", "kube-apiserver", "--etcd-servers", ",".join(member.url for member in members),
            "--etcd-cafile", files.ca, "--etcd-certfile", files.cert, "--etcd-keyfile", files.key,
            "--bind-address=127.0.0.1", "--advertise-address=127.0.0.1", f"--secure-port={self.port}",
            "--endpoint-reconciler-type=none", "--tls-cert-file=cert", "--tls-private-key-file=key",
            "--token-auth-file=tokens", "--authorization-mode=RBAC", "--service-cluster-ip-range=192.0.2.0/24",
            "--service-account-issuer=https://127.0.0.1", "--service-account-key-file=key",
            "--service-account-signing-key-file=key", *flags,
        )  # fmt: skip
        self.until((200,), "GET", "/readyz")
        self.until((200,), "GET", "/api/v1/namespaces/default")

    def start_controllers(self):
        cluster = {"server": f"https://127.0.0.1:{self.port}", "certificate-authority": "cert"}
        config = {
            "current-context": "test",
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "test", "user": {"token": self.token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
        }
        (self.ctx.dir / "kubeconfig").write_text(json.dumps(config))
        common = ["--kubeconfig=kubeconfig", "--secure-port=0"]
        # The node lifecycle controller would evict the pods, because no kubelet reports.
        manager = ["--flex-volume-plugin-dir=flex", "--controllers=*,-node-lifecycle-controller"]
        start(self.ctx, "kube-controller-manager", "kube-controller-manager", *common, *manager)
        start(self.ctx, "kube-scheduler", "kube-scheduler", *common)

    @contextlib.contextmanager
    def open(self, method, path, body=None):
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": kind}
        connection = http.client.HTTPSConnection("127.0.0.1", self.port, timeout=60, context=self.tls)
        with contextlib.closing(connection):
            connection.request(method, path, body and json.dumps(body), headers)
            yield connection.getresponse()

    def until(self, statuses, method, path, body=None):
        """Repeats a request until it gets one of the statuses. Returns the body of that response."""

        def attempt():
            expect(self.server.alive, "the API server has ended")
            with contextlib.suppress(*NETWORK_ERRORS), self.open(method, path, body) as response:
                text = response.read().decode()
                if response.status in statuses:
                    return text
                self.ctx.history.append(f"{method} {path} -> {response.status} {text[:300]!r}")
            return None

        return eventually(attempt, 120, f"{method} {path} returns {statuses}", interval=0.5)

    def get(self, path):
        return json.loads(self.until((200,), "GET", path))

    def create(self, path, body):
        # 409: an attempt without a response has created the object.
        self.until((201, 409), "POST", path, body)

    def names(self, path, limit):
        """Lists a collection in pages."""
        names, token = [], ""
        while token is not None:
            page = self.get(f"{path}?limit={limit}&continue={urllib.parse.quote(token)}")
            names += [item["metadata"]["name"] for item in page["items"]]
            token = page["metadata"].get("continue")
        return names

    def watch(self, path):
        """Returns a list to which a thread appends the type and name of each event from now on."""
        events = []

        def follow(version):
            while self.server.alive:
                url = f"{path}?watch=1&resourceVersion={version}"
                with contextlib.suppress(*NETWORK_ERRORS), self.open("GET", url) as response:
                    for event in map(json.loads, response if response.status == 200 else []):
                        if event["type"] == "ERROR":
                            self.ctx.history.append(f"watch: {event}")
                            break
                        version = event["object"]["metadata"]["resourceVersion"]
                        events.append((event["type"], event["object"]["metadata"]["name"]))
                time.sleep(0.2)

        version = self.get(f"{path}?limit=1")["metadata"]["resourceVersion"]
        threading.Thread(target=follow, args=[version], daemon=True).start()
        return events

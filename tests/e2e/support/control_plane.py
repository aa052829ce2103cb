"""An unchanged Kubernetes control plane on loopback, without nodes."""

import contextlib
import http.client
import json
import secrets
import ssl
import threading
import time
import urllib.parse

from support.checking import eventually, expect, expect_equal
from support.cluster import free_port
from support.programs import start

CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"
NETWORK_ERRORS = (OSError, http.client.HTTPException)
# Objects without their data, which saves the API server and the test much work.
METADATA = "application/json;as=PartialObjectMetadata{};g=meta.k8s.io;v=v1"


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
        self.connections = threading.local()
        self.server = start(
            ctx, "kube-apiserver", "kube-apiserver", "--etcd-servers", ",".join(member.url for member in members),
            "--etcd-cafile", files.ca, "--etcd-certfile", files.cert, "--etcd-keyfile", files.key,
            "--bind-address=127.0.0.1", "--advertise-address=127.0.0.1", f"--secure-port={self.port}",
            "--endpoint-reconciler-type=none", "--tls-cert-file=cert", "--tls-private-key-file=key",
            "--token-auth-file=tokens", "--authorization-mode=RBAC", "--service-cluster-ip-range=192.0.2.0/24",
            "--service-account-issuer=https://127.0.0.1", "--service-account-key-file=key",
            "--service-account-signing-key-file=key", *flags,
        )  # fmt: skip
        self.wait_ready()

    def wait_ready(self):
        self.until((200,), "GET", "/readyz")
        self.until((200,), "GET", "/api/v1/namespaces/default")

    def start_controllers(self, *flags):
        cluster = {"server": f"https://127.0.0.1:{self.port}", "certificate-authority": "cert"}
        config = {
            "current-context": "test",
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "test", "user": {"token": self.token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
        }
        (self.ctx.dir / "kubeconfig").write_text(json.dumps(config))
        common = ["--kubeconfig=kubeconfig", "--secure-port=0", *flags]
        # The node lifecycle controller would evict the pods, because no kubelet reports.
        manager = ["--flex-volume-plugin-dir=flex", "--controllers=*,-node-lifecycle-controller"]
        return [
            start(self.ctx, "kube-controller-manager", "kube-controller-manager", *common, *manager),
            start(self.ctx, "kube-scheduler", "kube-scheduler", *common),
        ]

    @contextlib.contextmanager
    def open(self, method, path, body=None, accept="application/json"):
        """Sends a request. Each thread keeps its connection if it has read the whole response."""
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": kind, "Accept": accept}
        connection = vars(self.connections).pop("idle", None)
        connection = connection or http.client.HTTPSConnection("127.0.0.1", self.port, timeout=90, context=self.tls)
        with contextlib.ExitStack() as cleanup:
            cleanup.callback(connection.close)
            connection.request(method, path, body and json.dumps(body).encode(), headers)
            response = connection.getresponse()
            yield response
            if response.isclosed():
                cleanup.pop_all()
                self.connections.idle = connection

    def until(self, statuses, method, path, body=None, accept="application/json"):
        """Repeats a request until it gets one of the statuses. Returns the body of that response."""

        def attempt():
            expect(self.server.alive, "the API server has ended")
            with contextlib.suppress(*NETWORK_ERRORS), self.open(method, path, body, accept) as response:
                text = response.read().decode()
                if response.status in statuses:
                    return text
                self.ctx.history.append(f"{method} {path} -> {response.status} {text[:300]!r}")
                expect(response.status != 410, f"{method} {path}: {text}")
            return None

        return eventually(attempt, 120, f"{method} {path} returns {statuses}", interval=0.5)

    def get(self, path):
        return json.loads(self.until((200,), "GET", path))

    def create(self, path, body):
        # 409: an attempt without a response has created the object.
        self.until((201, 409), "POST", path, body)

    def pages(self, path, limit):
        """Lists the metadata of a collection in pages."""
        token = ""
        while token is not None:
            url = f"{path}?limit={limit}&continue={urllib.parse.quote(token)}"
            page = json.loads(self.until((200,), "GET", url, accept=METADATA.format("List")))
            yield page
            token = page["metadata"].get("continue")

    def names(self, path, limit):
        return [item["metadata"]["name"] for page in self.pages(path, limit) for item in page["items"]]

    def version(self, path):
        return self.get(f"{path}?limit=1")["metadata"]["resourceVersion"]

    def watch(self, path, summary=lambda event: (event["type"], event["object"]["metadata"]["name"])):
        """Returns a list to which a thread appends the summary of each event from now on."""
        events = []

        def follow(version):
            while self.server.alive:
                url = f"{path}?watch=1&resourceVersion={version}"
                with contextlib.suppress(*NETWORK_ERRORS), self.open("GET", url, accept=METADATA.format("")) as response:
                    for event in map(json.loads, response if response.status == 200 else []):
                        if event["type"] == "ERROR":
                            self.ctx.history.append(f"watch: {event}")
                            break
                        version = event["object"]["metadata"]["resourceVersion"]
                        events.append(summary(event))
                time.sleep(0.2)

        threading.Thread(target=follow, args=[self.version(path)], daemon=True).start()
        return events

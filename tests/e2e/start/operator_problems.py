"""Problems of operators that no other check covers."""

import os
import pathlib
import re
import signal
import subprocess

from support.checking import check, eventually, expect, expect_equal

LOCAL_CLUSTER = pathlib.Path(__file__).resolve().parents[3] / "deploy/local-cluster.sh"


@check("operator-start")
def start(ctx):
    ctx.expect_refusal(ctx.member("level", "--log-level", "wran").start(), "wran.*log-level.*warn")
    missing = ctx.run(ctx.programs["quorate"], "check", "/no/such/directory")
    expect("check the path" in missing.stderr, f"`quorate check` of a missing directory: {missing.stderr!r}")
    member = ctx.old_style("old").start()
    ctx.wait_healthy([member])
    member.stop()
    member.argv[member.argv.index("-name") + 1] = "new"
    member.start()
    ctx.wait_healthy([member])
    listed = ctx.http("GET", f"{member.url}/v2/members").json["members"]
    expect_equal([entry["name"] for entry in listed], ["new"], "the name of a member whose host was renamed")


@check("operator-members-without-contact")
def without_contact(ctx):
    """The log names the cause if the members of a new cluster have different tokens, or if no member answers."""
    members = ctx.static_cluster(size=2, start=False)
    argv = members[1].argv
    argv[argv.index("--initial-cluster-token") + 1] = "another"
    for member in members:
        member.start()
    eventually(lambda: "compare their -initial-cluster" in members[0].output(), 20, "the log names the flags to compare")
    absent = ctx.static_cluster(size=2, start=False)[1]
    absent.argv[absent.argv.index("--initial-cluster-state") + 1] = "existing"
    absent.start()
    eventually(lambda: "no member of the running cluster answers" in absent.output(), 5, "the log says that no member answers")


@check("local-cluster")
def local_cluster(ctx):
    """Two members of deploy/local-cluster.sh continue when the third one is killed."""
    log = ctx.dir / "local-cluster.log"
    with open(log, "wb") as output:
        script = subprocess.Popen(
            # With interfaces of its own, no other program uses the neighbours of a port.
            ["unshare", "--net", "bash", "-c", 'ip link set lo up; exec "$@"', "bash",
             LOCAL_CLUSTER, "--dir", ctx.dir / "local", "--port", "5001"],
            env=os.environ | {"QUORATE": ctx.programs["quorate"]}, stdin=subprocess.DEVNULL, stdout=output, stderr=output,
        )  # fmt: skip
    ctx.cleanups.append(lambda: script.poll() is None and (script.terminate(), script.wait()))
    killed = eventually(lambda: re.search(r"kill -9 (\d+) \(m1\)", log.read_text()), 60, f"three members run: {log.read_text()}")
    os.kill(int(killed[1]), signal.SIGKILL)

    def writes():
        request = ["curl", "--silent", "--fail", "http://127.0.0.1:5002/v2/keys/a", "-XPUT", "-d", "value=1"]
        return ctx.run("nsenter", "--target", script.pid, "--net", *request).returncode == 0

    eventually(writes, 20, "the other members accept writes")
    expect(script.poll() is None, f"the script has ended: {log.read_text()}")

"""Restores the points of an archive."""

import json
import re
import shutil

from support.checking import expect, expect_equal
from support.operating import quorate


def restored_keys(ctx, archive, point, v3_used_at=0):
    """Restores a point without starting a member. Returns its revision, and the nodes that `quorate check` prints by key."""
    data, backup = ctx.dir / "point", ctx.dir / "point.gz"
    restored = quorate(ctx, "restore", archive, "--until", point, "-name", "point", "-data-dir", data)
    revision = int(re.search(r"this point has the revision (\d+)", restored)[1])
    quorate(ctx, "backup", "--data-dir", data, "--out", backup)
    # The report has no revision until a client has used v3.
    reported = re.search(r"Revision: (\d+)", quorate(ctx, "check", backup))
    if reported or revision >= v3_used_at:
        expect_equal(reported and int(reported[1]), revision, f"the revision of the data at {point}")
    nodes = map(json.loads, quorate(ctx, "check", "--json", backup).splitlines())
    shutil.rmtree(data)
    backup.unlink()
    return revision, {node["key"]: node for node in nodes if not node.get("dir")}


def expect_no_point(ctx, archive, point, says):
    quorate(ctx, "restore", archive, "--until", point, "-name", "point", "-data-dir", ctx.dir / "point", code=1, says=says)
    expect(not (ctx.dir / "point").exists(), "a failed restore leaves a data directory")

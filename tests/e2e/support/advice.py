"""Runs the commands that a member advises when it refuses to start."""

import os
import re

from support.checking import expect, expect_equal


def run(ctx, *argv, **options):
    done = ctx.run(*argv, **options)
    expect_equal(done.returncode, 0, f"{argv}: {done.stderr}")
    return done


def follow_advice(ctx, member, choice=""):
    """The start fails. Runs the commands in its message, and starts the member as the message says."""
    ctx.expect_refusal(member.start(), "To serve these keys, run")
    message = member.output()
    expect("unrelated" not in message, f"saved keys are no unrelated files: {message}")
    path = f"{os.path.dirname(ctx.programs['quorate'])}:{os.environ['PATH']}"
    run(ctx, "sh", "-c", re.search("run `(.*)`", message)[1].replace(" --out ", f" {choice} --out ", 1), env={"PATH": path})
    if other := re.search(r"change (?:it|-data-dir) to (\S+)\. ", message):
        member.argv[member.argv.index("--data-dir") + 1] = other[1]
    return member.start()

"""`etcdctl` on a terminal and in a pipe: keys with control characters, and passwords."""

import contextlib
import json
import os
import pty
import signal
import termios

from support.checking import check, eventually, expect, expect_equal
from support.locking import Tool


def on_terminal(tool, *arguments, typed=b""):
    """Returns the exit code and the output. Types when the echo is off."""
    pid, terminal = pty.fork()
    if pid == 0:
        # A shell starts its background jobs with this signal ignored.
        signal.signal(signal.SIGINT, signal.SIG_DFL)
        os.execve(tool.argv[0], [*tool.argv, *arguments], tool.env)
    tool.ctx.cleanups.append(lambda: os.close(terminal))

    def echoes():
        return termios.tcgetattr(terminal)[3] & termios.ECHO

    if typed:
        eventually(lambda: not echoes(), 10, "the echo is off")
        os.write(terminal, typed)
    output = b""
    # Linux reports the end of the output as an error.
    with contextlib.suppress(OSError):
        while chunk := os.read(terminal, 4096):
            output += chunk
    expect(echoes(), "the echo is on again")
    return os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]), output.decode().replace("\r\n", "\n")


@check("terminal-escapes")
def escapes(ctx):
    tool = Tool(ctx, ctx.static_cluster(1))
    key, value = "/d/a\x1b[2J\n\u202e", "1\n2\x1b[2J\x9b\u202e"
    shown_key, shown_value = r"/d/a\u{1b}[2J\n\u{202e}", "1\n" + r"2\u{1b}[2J\u{9b}\u{202e}"
    tool.run("mkdir", "/d")
    expect_equal(tool.run("set", key, value), (0, f"{value}\n", ""), "a value in a pipe")
    expect_equal(tool.run("ls", "/d"), (0, f"{key}\n", ""), "a key in a pipe")
    for arguments, shown in [
        (["ls", "/d"], shown_key),
        (["tree", key], shown_key),
        (["get", key], shown_value),
        (["-o", "extended", "get", key], shown_key),
        (["-o", "json", "get", key], r"\u009b\u202e"),
        (["watch", "--recursive", "--after-index", "1", "/d"], f"{shown_key}\n{shown_value}"),
        (["mk", key, "x"], f"Key already exists ({shown_key})"),
    ]:
        _, output = on_terminal(tool, *arguments)
        expect(shown in output and not set(output) & set("\x1b\x9b\u202e"), f"{arguments}: {output!r}")
    _, output = on_terminal(tool, "-o", "json", "get", key)
    expect_equal(json.loads(output)["node"]["value"], value, "the value in JSON on a terminal")


@check("terminal-passwords")
def passwords(ctx):
    tool = Tool(ctx, ctx.static_cluster(1))
    added = ctx.run(*tool.argv, "user", "add", "root", stdin="password-of-root\r\n")
    expect_equal(added.returncode, 0, f"user add with a CRLF file: {added.stderr}")
    expect_equal(tool.run("auth", "enable")[0], 0, "auth enable")
    root = ["-u", "root:password-of-root"]
    expect_equal(tool.run(*root, "set", "/k", "v"), (0, "v\n", ""), "the login without the CR")
    login = ["-u", "root", "get", "/k"]
    typed = "password-of-rootä\x7f\r".encode()
    expect_equal(on_terminal(tool, *login, typed=typed), (0, "Password: \nv\n"), "a typed password")
    expect_equal(on_terminal(tool, *login, typed=b"pass\x03")[0], -signal.SIGINT, "exit code after Ctrl-C")
    for name, password in [("short", "pw"), ("long", "p:" * 200)]:
        code, output, errors = tool.run(*root, "user", "add", f"{name}:{password}")
        expect_equal((code, output), (0, f"User {name} created\n"), f"a {name} password: {errors}")
        tool.run(*root, "user", "grant", name, "--roles", "root")
        expect_equal(tool.run("-u", f"{name}:{password}", "get", "/k"), (0, "v\n", ""), f"the login of {name}")

"""Sends requests with curl, over HTTP/1.1 or HTTP/2."""

from support.checking import expect


def curl_command(ctx, version):
    """The beginning of a command line of curl for HTTP "1.1" or "2"."""
    argv = ["curl", "--silent", "--show-error", "--noproxy", "*"]
    if files := ctx.certificates:
        return [*argv, "--cacert", files.ca, "--cert", files.cert, "--key", files.key, f"--http{version}"]
    return [*argv, "--http1.1" if version == "1.1" else "--http2-prior-knowledge"]


def fetch(ctx, version, url, *arguments, stdin=""):
    """Returns the status, the headers and the body of a response."""
    head = ctx.dir / "head"
    done = ctx.run(*curl_command(ctx, version), "--dump-header", head, *arguments, url, stdin=stdin)
    expect(done.returncode == 0, f"curl {url} {arguments} with HTTP/{version}: {done.stderr}")
    first, *lines = head.read_text().strip().split("\n\n")[-1].splitlines()
    expect(first.startswith(f"HTTP/{version} "), f"{first!r} is not HTTP/{version}")
    headers = {name.lower(): value for name, value in (line.split(": ", 1) for line in lines)}
    return int(first.split()[1]), headers, "" if "--head" in arguments else done.stdout

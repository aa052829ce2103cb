"""The settings of HAProxy and nginx in front of the members."""

import pathlib

from support.cluster import free_port
from support.programs import find, start, write


def server_files(ctx):
    """The certificate and the key of a proxy: those of a member on the same address."""
    return [ctx.certificates.directory / "m1" / name for name in ("server.crt", "server.key")]


def haproxy(ctx, member, alpn, rules=""):
    port, front, back = free_port(), "", "proto h2"
    if files := ctx.certificates:
        server, client = (
            write(ctx, f"{name}.pem", "".join(pathlib.Path(path).read_text() for path in paths))
            for name, paths in (("server", server_files(ctx)), ("client", (files.cert, files.key)))
        )
        front, back = f"ssl crt {server} alpn h2,http/1.1", f"ssl ca-file {files.ca} crt {client} alpn {alpn}"
    config = f"""
        global
            maxconn 100
        listen etcd
            mode http
            timeout connect 60s
            timeout client 60s
            timeout server 60s
            bind 127.0.0.1:{port} {front}
            {rules}
            server member {member.address} {back}
"""
    start(ctx, f"haproxy{port}", find("haproxy"), "-db", "-f", write(ctx, f"haproxy{port}.cfg", config))
    return port, port


def nginx(ctx, member):
    """nginx uses HTTP/2 only for `grpc_pass`. Without TLS, it needs a port for each version."""
    ports, ssl, tls = (free_port(), free_port()), "", ""
    if files := ctx.certificates:
        ssl, tls = "ssl", "ssl_certificate {}; ssl_certificate_key {};".format(*server_files(ctx))
        for kind in ("grpc", "proxy"):
            tls += f"{kind}_ssl_certificate {files.cert}; {kind}_ssl_certificate_key {files.key};"
    grpc = f"grpc_pass {member.url.replace('http', 'grpc')};"
    config = f"""
        daemon off; master_process off; pid nginx{ports[0]}.pid; error_log stderr; events {{}}
        http {{
            access_log off; {tls} {" ".join(f"{kind}_temp_path {kind};" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))}
            server {{
                listen 127.0.0.1:{ports[0]} {ssl};
                location / {{ proxy_pass {member.url}; proxy_http_version 1.1; proxy_buffering off; }}
            }}
            server {{
                listen 127.0.0.1:{ports[1]} {ssl} http2;
                location / {{ {grpc} }}
            }}
        }}
"""
    start(ctx, f"nginx{ports[0]}", find("nginx"), "-e", "stderr", "-p", ctx.dir, "-c", write(ctx, f"nginx{ports[0]}.conf", config))
    return ports

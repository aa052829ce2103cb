"""A discovery service that drops its tokens."""

import http.server
import threading
import urllib.error
import urllib.request


class PublicService(http.server.BaseHTTPRequestHandler):
    """Passes requests to a service, until it drops the token as discovery.etcd.io does."""

    def answer(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0))) or None
        code, text = 400, f"unable to {self.command} token\n".encode()
        if not self.server.has_dropped:
            request = urllib.request.Request(self.server.target + self.path, body, method=self.command)
            try:
                with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request) as response:
                    code, text = response.status, response.read()
            except urllib.error.HTTPError as error:
                code, text = error.code, error.read()
        self.send_response(code)
        self.end_headers()
        self.wfile.write(text)

    do_GET = do_PUT = answer

    def log_message(self, *_):
        pass


def use_public_service(fleet):
    """Further machines reach their token through the result, until its `has_dropped` is set."""
    public = http.server.ThreadingHTTPServer((fleet.host, 0), PublicService)
    public.target, public.has_dropped = f"http://{fleet.service.address}", False
    threading.Thread(target=public.serve_forever, daemon=True).start()
    fleet.flags[fleet.flags.index(fleet.token)] = fleet.token.replace(fleet.service.address, f"{fleet.host}:{public.server_port}")
    return public

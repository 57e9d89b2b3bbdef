"""A WSGI application with every kind of body: ``/plain/KIND``, and ``/wrapped/KIND`` behind the middleware.

As a program, ``bodies.py SERVER PORT`` serves it with a server that has no command of its own.
"""

import io
import sys

import metlog
import metlog.wsgi

PARTS = [b"hello", b"", b", ", b"world\n" * 3_000]
HEADERS = [("Content-Type", "text/plain")]


class Sized:
    def __len__(self):
        return len(PARTS)

    def __iter__(self):
        return iter(PARTS)


class Indexed:
    def __getitem__(self, at):
        return PARTS[at]


class ClosingList(list):
    def close(self):
        pass


class StartsWhenIterated:
    def __init__(self, start_response):
        self.start_response = start_response

    def __iter__(self):
        self.start_response("200 OK", list(HEADERS))
        return iter(PARTS)


def file(environ, opened):
    wrapper = environ.get("wsgi.file_wrapper")
    return wrapper(opened, 100) if wrapper else opened


def generator(_environ):
    yield from PARTS


BODIES = {
    "empty": lambda _: [],
    "one_item": lambda _: [b"hello"],
    "list": lambda _: list(PARTS),
    "closing_list": lambda _: ClosingList(PARTS),
    "tuple": lambda _: tuple(PARTS),
    "sized": lambda _: Sized(),
    "indexed": lambda _: Indexed(),
    "iterator": lambda _: iter(PARTS),
    "generator": generator,
    "file": lambda environ: file(environ, open(__file__, "rb")),  # noqa: SIM115 - the server closes it
    "file_in_memory": lambda environ: file(environ, io.BytesIO(b"".join(PARTS))),
}
KINDS = [*BODIES, "content_length", "no_content", "late_start", "write", "bytes"]


def plain(environ, start_response):
    kind = environ["PATH_INFO"].rpartition("/")[2]
    if kind == "late_start":
        return StartsWhenIterated(start_response)
    if kind == "no_content":
        start_response("204 No Content", [])
        return []
    length = [("Content-Length", str(sum(map(len, PARTS))))] if kind == "content_length" else []
    write = start_response("200 OK", HEADERS + length)
    if kind == "write" and write is not None:
        write(b"first ")
    if kind == "bytes" and "uwsgi" in sys.modules:  # no other server accepts this
        return b"hello"
    return BODIES.get(kind, BODIES["list"])(environ)


metlog.init(statsd=False)
wrapped = metlog.wsgi.Middleware(plain)


def application(environ, start_response):
    return (wrapped if environ["PATH_INFO"].startswith("/wrapped/") else plain)(environ, start_response)


def serve(server, address):
    if server == "eventlet":
        import eventlet.wsgi

        eventlet.wsgi.server(eventlet.listen(address), application, log_output=False)
    elif server == "gevent":
        import gevent.pywsgi

        gevent.pywsgi.WSGIServer(address, application, log=None).serve_forever()
    else:
        import wsgiref.simple_server

        wsgiref.simple_server.make_server(*address, application).serve_forever()


if __name__ == "__main__":
    serve(sys.argv[1], ("127.0.0.1", int(sys.argv[2])))

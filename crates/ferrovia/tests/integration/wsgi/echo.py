"""Says what arrives."""


def application(environ, start_response):
    query = environ.get("QUERY_STRING", "")
    if environ["PATH_INFO"] == "/parts":
        start_response("200 OK", [("Content-Type", "text/plain")])
        return (b"x" * 1000 for _ in range(int(query)))
    if query == "all":
        lines = (f"{name}={value}" for name, value in environ.items() if isinstance(value, str))
        text = "\n".join(lines)
    else:
        length = len(environ["wsgi.input"].read())
        text = f"{environ['PATH_INFO']} {environ['REQUEST_METHOD']} {length}"
    body = text.encode("latin-1")
    start_response("200 OK", [("Content-Type", "text/plain"), ("Content-Length", str(len(body)))])
    return [body]

"""Calls every operation of the OpenAPI document, and validates the requests and responses."""

import json
import re
import sys
import threading
import time
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from urllib.parse import quote

from jsonschema import Draft202012Validator
from jsonschema.exceptions import best_match
from openapi_spec_validator import validate

setup = json.loads(sys.argv[1])
headers = {"Content-Type": "application/json", "X-Ferrovia-Edit": "1", "If-Match": "*"}
problems, called = [], set()


def send(address, method, target, body=None, **more):
    connection = HTTPConnection(address, timeout=60)
    connection.request(method, target, None if body is None else json.dumps(body), headers | more)
    return connection.getresponse()


def closed(schema):
    """Forbids undocumented fields. The published document allows them, for later versions."""
    if isinstance(schema, list):
        return [closed(it) for it in schema]
    if not isinstance(schema, dict):
        return schema
    is_struct = schema.get("type") == "object" and "properties" in schema
    return {key: closed(it) for key, it in schema.items()} | ({"additionalProperties": False} if is_struct else {})


def check(schema, value, place):
    for error in Draft202012Validator(schema | {"components": document["components"]}).iter_errors(value):
        error = best_match([error])
        problems.append(f"{place}: {error.json_path}: {error.message[-300:]}")


def call(line, body=None, fails_with=None, **parameters):
    method, target = line.split()
    template, _, query = target.partition("?")
    operation = document["paths"][template][method.lower()]
    called.add((template, method.lower()))
    assert set(re.findall(r"(\w+)=", query)) <= {it["name"] for it in operation["parameters"]}, line
    if body is not None:
        check(operation["requestBody"]["content"]["application/json"]["schema"], body, f"body of {line}")
    target = target.format(**{key: quote(str(it), safe="") for key, it in parameters.items()})
    response = send(setup["api"], method, target, body)
    if cookie := response.headers["Set-Cookie"]:
        headers["Cookie"] = cookie.split(";")[0]
    expected = {str(fails_with): document["components"]["responses"]["Error"]} if fails_with else operation["responses"]
    described, media = expected.get(str(response.status)), response.headers.get_content_type()
    if described is None or media not in described.get("content", [media]):
        problems.append(f"{line}: {response.status} {media} {response.read(300)}")
    elif media == "application/json":
        value = json.load(response)
        check(described["content"][media]["schema"], value, line)
        return value


def wait_for(line, is_ready=bool):
    deadline = time.monotonic() + 30
    while not is_ready(value := call(line)):
        assert time.monotonic() < deadline, (line, value, set(problems))
        time.sleep(0.1)
    return value


class Webhook(BaseHTTPRequestHandler):
    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response_only(204)
        self.end_headers()


document = json.load(send(setup["api"], "GET", "/api/openapi.json"))
validate(document)
document = closed(document)
session_cookie = document["components"]["securitySchemes"]["session"]["name"]
for target in ["/", "/?q=bad"]:
    send(setup["web"], "GET", target, Host="shop.localhost").read()

ann = {"name": "ann", "password": "the first password"}
password = {"password": "the second password"}
key = Path(setup["data"], "setup-link").read_text().strip().split("first=")[1]
call("POST /api/edit/first", ann | {"key": key})
call("POST /api/edit/logout", {})
call("POST /api/edit/login", ann)
assert headers["Cookie"].startswith(session_cookie + "="), headers
call("POST /api/edit/password", {"password": ann["password"], "new": password["password"]})
call("POST /api/edit/factor", password)
call("POST /api/edit/users", password | {"name": "bob", "role": "editor", "hosts": ["a.localhost"]})
call("POST /api/edit/hash", ann)
call("POST /api/edit/upstream-certificate", {"url": "https://" + setup["web"]})
call("POST /api/edit/acme-contact", {"email": "ann@example.org"})
call("POST /api/edit/backup", password)

upload = {it: Path(setup[it]).read_text() for it in ["certificate", "key"]}
router = {"rule": "Host(`new.localhost`)", "service": "r"}
for change in [{"upload": upload}, {"path": ["http", "routers", "new"], "value": router}]:
    call("POST /api/edit/preview", {"changes": [change]})
    applied = call("POST /api/edit/apply", {"changes": [change]})
    assert applied, problems
call("POST /api/edit/history/{id}/keep", {}, id=applied.get("id", applied["number"]))
call("POST /api/edit/history/{id}/preview", {}, id=applied.get("id", applied["number"]))
call("POST /api/edit/history/{id}/undo", {}, id=applied.get("id", applied["number"]))
# A success needs a cluster. Its types are those of `apply` and `users`.
call("POST /api/edit/sync", {"files": ["r.yml"]}, fails_with=400)

webhook = HTTPServer(("127.0.0.1", 0), Webhook)
threading.Thread(target=webhook.serve_forever, daemon=True).start()
entry = {"name": "ops", "kind": "webhook", "values": {"url": f"http://127.0.0.1:{webhook.server_port}"}}
call("POST /api/edit/settings/{section}", entry | {"create": True}, section="notifications")
call("POST /api/edit/settings/{section}/{name}/test", {}, section="notifications", name="ops")
call("POST /api/notifications/{name}/test", {}, name="ops")

values = {
    "name": "r@file",
    "url": "http://" + setup["closed"],
    "hostname": "shop.localhost",
    "code": "unknown-key",
    "profile": "cmdline",
    "resolver": "lan",
    "section": "notifications",
    "fingerprint": wait_for("GET /api/certificates")[0]["name"],
}
call("POST /api/explain", {"url": "https://secure.localhost/", "entryPoint": "web", "headers": [["A", "b"]]})
call("POST /api/sites/{hostname}/check", {}, **values)
call("POST /api/sites/{hostname}/check-settings", {"path": "/", "status": 200}, **values)
call("POST /api/sites/{hostname}/mute", {"duration": "1h"}, **values)
call("POST /api/sites/{hostname}/dismiss", {}, fails_with=409, **values)
call("POST /api/http/services/{name}/servers", {"url": values["url"], "weight": 2}, **values)
call("POST /api/http/services/{name}/servers/{url}", {"state": "ready", "weight": None}, **values)
call("POST /api/http/middlewares/{name}/purge", {"all": True}, **values)
call("POST /api/nodes/{name}", {"state": "ready"}, name=call("GET /api/nodes?details=true")[0]["name"])
wait_for("GET /api/certificates/orders", lambda orders: any("why" in it for it in orders))
call("POST /api/certificates/renew", {"resolver": "ca", "domains": ["secure.localhost"]})
call("POST /api/certificates/orders", {"resolver": "customers", "domains": ["customer.localhost"]})
call("DELETE /api/certificates/orders?domain=customer.localhost")
call("PUT /api/providers/rest", {"http": {"middlewares": {"zip": {"compress": {}}}}})
call("GET /api/traffic/history?site=shop.localhost&days=2")
call("GET /api/edit/files?file=r.yml&site=r")
call("GET /api/sites/{hostname}", hostname="unknown", fails_with=404)
for path in ["alerts", "diagnostics", "journal", "traffic/routers", "search?search=r"]:
    wait_for(f"GET /api/{path}")

call("POST /api/machines/{name}", {"state": "drain", "deadline": "1h", "force": True}, name="127.0.0.1")
names = {"entrypoints": "web", "machines": "127.0.0.1"}
for template, item in document["paths"].items():
    if "get" in item:
        call(f"GET {template}", **values | {"name": name for kind, name in names.items() if kind in template})
    problems += [f"add a call of {it} {template} to this test" for it in item if (template, it) not in called]

print(len(called), "operations")
sys.exit("\n".join(dict.fromkeys(problems)) or None)

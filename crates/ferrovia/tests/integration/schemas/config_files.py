"""Validates the repository's configuration files, and the YAML blocks of its pages."""

import json
import re
import subprocess
import sys
import textwrap
from pathlib import Path

import yaml
from jsonschema import Draft7Validator

MISTAKES = {
    "static": [
        "entryPoints: {web: {adress: ':80'}}",
        "api: {insecure: maybe}",
        "log: {level: LOUD}",
        "providers: {file: {}}",
        "providers: {providersThrottleDuration: 2 days}",
        "http: {routers: {}}",
    ],
    "dynamic": [
        "http: {routers: [{rule: a}]}",
        "http: {routers: {a: {priority: high}}}",
        "http: {routers: {a: {tls: }}}",
        "http: {middlewares: {a: {basicAuht: {}}}}",
        "http: {services: {a: {loadBalancer: {servers: ['http://a']}}}}",
        "http: {services: {a: {loadBalancer: {strategy: fastest}}}}",
    ],
}
VALID = {
    "static": ["{$schema: a, x-note: b, api: true, log: {level: DEBUG}}", "api: {insecure: '${OPEN}'}"],
    "dynamic": ["# empty", "http: {routers: {a: {priority: '{{ env `P` }}', entryPoints: 'a,b', tls: {}}}}"],
}
VALID["static"].append("{entrypoints: {web: {address: ':80'}}, providers: {docker: {exposedbydefault: false}}}")
VALID["dynamic"].append("http: {middlewares: {a: {headers: {STSSeconds: 1}}}}")
problems = []


def check(validator, value, place):
    problems.extend(f"{place}: {it.json_path}: {it.message}" for it in validator.iter_errors(value))


def check_annotations(schema, path):
    """Editors insert defaults and examples, so they must be valid."""
    for value in schema.get("examples", []) + ([schema["default"]] if "default" in schema else []):
        check(Draft7Validator(schema), value, path)
    children = {**schema.get("properties", {}), "[n]": schema.get("items"), "*": schema.get("additionalProperties")}
    for key, child in children.items():
        if child:
            check_annotations(child, f"{path}.{key}")


def documents():
    for path in [*Path("examples").rglob("*.yml"), *Path("packaging").glob("*.yml")]:
        yield path, path.read_text()
    for path in [Path("README.md"), *Path("docs").rglob("*.md"), *Path("examples").rglob("*.md")]:
        # Chart values share some keys with the static configuration.
        if not re.search("helm|kubernetes|chart", str(path)):
            for block in re.findall(r"```yaml\n(.*?)```", path.read_text(), re.S):
                yield path, textwrap.dedent(block)


validators, counts = {}, {}
for kind in MISTAKES:
    schema = json.loads(subprocess.check_output([sys.argv[1], "schema", kind]))
    Draft7Validator.check_schema(schema)
    check_annotations(schema, kind)
    validators[kind], counts[kind] = Draft7Validator(schema), 0
    problems += [f"accepted: {it}" for it in MISTAKES[kind] if validators[kind].is_valid(yaml.safe_load(it))]
    for text in VALID[kind]:
        check(validators[kind], yaml.safe_load(text), text)

for path, text in documents():
    try:
        value = yaml.safe_load(text)
    except yaml.YAMLError:
        assert path.suffix == ".md" or "{{" in text, path
        continue
    # A block may be a fragment, but a file with any known key must be valid.
    belongs = all if path.suffix == ".md" else any
    for kind, validator in validators.items():
        if isinstance(value, dict) and belongs(key in validator.schema["properties"] for key in value):
            counts[kind] += 1
            check(validator, value, path)

print(counts)
assert min(counts.values()) >= 15, counts
sys.exit("\n".join(problems) or None)

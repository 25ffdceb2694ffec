#!/usr/bin/env python3
"""Checks that the CRDs accept all objects of the last release (decision 0062).

    scripts/check/crds.py              compares crds/*.yaml with their baseline, crds/released
    scripts/check/crds.py --release    also makes them the new baseline
    scripts/check/crds.py --self-test  checks that the script finds incompatible changes
"""

import copy
import json
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

CRDS = Path(__file__).resolve().parents[2] / "crds"
YQ = Path(os.environ.get("CARILLON_CACHE", Path.home() / ".cache/carillon")) / "bin/yq"

# Findings that are compatible, such as a wider pattern: the printed line, and the reason.
ACCEPTED = {}

LOWER_BOUNDS = {"minimum", "minLength", "minItems", "minProperties"}
UPPER_BOUNDS = {"maximum", "maxLength", "maxItems", "maxProperties"}
# Removing one of these only allows more values.
RESTRICTIONS = LOWER_BOUNDS | UPPER_BOUNDS | {"enum", "pattern", "format"}
TEXTS = {"description", "title", "example"}


def read(directory):
    """The specs of the CRDs in a directory, by name."""
    outputs = [subprocess.check_output([YQ, "--output-format=json", path]) for path in sorted(directory.glob("*.yaml"))]
    return {crd["metadata"]["name"]: crd["spec"] for crd in map(json.loads, outputs)}


def is_compatible(keyword, old, new):
    """Whether a keyword may change like this. None means absent. Unknown keywords must not change."""
    if old == new or keyword in TEXTS:
        return True
    if new is None:
        return keyword in RESTRICTIONS
    if old is None:
        return keyword == "nullable"
    if keyword == "enum":
        return all(value in new for value in old)
    return (keyword in LOWER_BOUNDS and new < old) or (keyword in UPPER_BOUNDS and new > old)


def schema_findings(path, old, new):
    for keyword in sorted(old.keys() | new.keys()):
        before, after = old.get(keyword), new.get(keyword)
        if keyword == "properties":
            before, after = before or {}, after or {}
            for name in sorted(before.keys() | after.keys()):
                if name not in after:
                    yield f"{path}.{name}: removed"
                elif name in before:
                    yield from schema_findings(f"{path}.{name}", before[name], after[name])
                elif old.get("x-kubernetes-preserve-unknown-fields"):
                    yield f"{path}.{name}: had any value, and now has a schema"
        elif keyword == "required":
            yield from (f"{path}.{name}: now required" for name in after or [] if name not in (before or []))
        elif keyword == "x-kubernetes-validations":
            known = {rule["rule"] for rule in before or []}
            yield from (f"{path}: new rule {rule['rule']}" for rule in after or [] if rule["rule"] not in known)
        elif keyword in ("items", "additionalProperties") and isinstance(before, dict) and isinstance(after, dict):
            yield from schema_findings(f"{path}[]", before, after)
        elif keyword == "enum" and before != after and path.split(".")[1] == "status":
            # The previous operator and plugin could not read an object with a new value.
            yield f"{path}: the values of a status must not change; add a field"
        elif not is_compatible(keyword, before, after):
            yield f"{path}: {keyword} changed from {json.dumps(before)} to {json.dumps(after)}"


def crd_findings(old, new):
    if old["scope"] != new["scope"]:
        yield "scope changed"
    for key, name in old["names"].items():
        current = new["names"].get(key, [])
        if not (set(name) <= set(current) if isinstance(name, list) else name == current):
            yield f"names.{key} changed"
    served = {version["name"]: version for version in new["versions"] if version["served"]}
    storage = next(version for version in new["versions"] if version["storage"])
    if storage["name"] not in [version["name"] for version in old["versions"] if version["served"]]:
        yield f"{storage['name']}: is the storage version, but the last release does not serve it"
    for name, version in served.items():
        if version["schema"] != storage["schema"]:
            yield f"{name}: the schema differs from that of the storage version"
    for before in old["versions"]:
        name = before["name"]
        after = served.get(name)
        if after:
            yield from schema_findings(name, before["schema"]["openAPIV3Schema"], after["schema"]["openAPIV3Schema"])
            for key, subresource in before.get("subresources", {}).items():
                if after.get("subresources", {}).get(key) != subresource:
                    yield f"{name}: subresource {key} changed"
        elif before["served"] and (before["storage"] or not before.get("deprecated")):
            yield f"{name}: removed, but the last release stores it or does not deprecate it"


def findings(old, new):
    found = [f"{name} removed" for name in old if name not in new]
    return found + [f"{name} {text}" for name in old if name in new for text in crd_findings(old[name], new[name])]


def check(directory):
    """Why the CRDs in a directory are incompatible with their baseline, or None."""
    released = read(directory / "released")
    if not released:
        return "error: crds/released is missing; it has the baseline of the CRDs\n  do:  restore it from Git"
    found = [text for text in findings(released, read(directory)) if text not in ACCEPTED]
    advice = "do:  only add (decision 0062); if a change is compatible, list it in ACCEPTED of this script"
    return "\n  ".join(["error: the CRDs are incompatible with crds/released:", *found, advice]) if found else None


def store(directory):
    released = directory / "released"
    shutil.rmtree(released, ignore_errors=True)
    released.mkdir()
    for path in directory.glob("*.yaml"):
        shutil.copy(path, released)


def self_test():
    def expect(text, old, new):
        found = findings({"crd": old}, {"crd": new} if new else {})
        if not (len(found) == 1 and text in found[0] if text else not found):
            sys.exit(f"error: scripts/check/crds.py should find {text or 'nothing'}, but finds {found}")

    def release(*versions, **spec):
        """A CRD with this schema of `spec`. The first version is the storage version."""
        schema = {"openAPIV3Schema": {"properties": {"spec": spec}}}
        common = {"served": True, "storage": False, "schema": schema}
        versions = [common | version for version in versions or [{"name": "v1"}]]
        versions[0]["storage"] = True
        return {"scope": "Namespaced", "names": {"kind": "Example"}, "versions": versions}

    field = {"properties": {"a": {"type": "string"}}}
    for text, old, new in [
        ("spec.a: removed", field, {}),
        ("spec[].a: removed", {"items": field}, {"items": {}}),
        ("spec.a: now required", field, field | {"required": ["a"]}),
        ("type changed", {"type": "string"}, {"type": "integer"}),
        ("default changed", {"default": 1}, {"default": 2}),
        ("default changed", {}, {"default": False}),
        ("enum changed", {"enum": ["A", "B"]}, {"enum": ["A"]}),
        ("minimum changed", {"minimum": 0}, {"minimum": 1}),
        ("maxLength changed", {"maxLength": 9}, {"maxLength": 8}),
        ("maxItems changed", {}, {"maxItems": 8}),
        ("pattern changed", {"pattern": "a*"}, {"pattern": "a+"}),
        ("nullable changed", {"nullable": True}, {}),
        ("new rule", {}, {"x-kubernetes-validations": [{"rule": "self > 0"}]}),
        (None, {}, {"properties": {"b": field | {"required": ["a"]}}, "description": "New."}),
        (None, {"enum": ["A"], "maxLength": 8, "pattern": "A"}, {"enum": ["A", "B"], "maxLength": 9}),
    ]:
        expect(text, release(**old), release(**new))

    states = [{"enum": ["A"]}, {"enum": ["A", "B"]}]
    old, new = ({"name": "v1", "schema": {"openAPIV3Schema": {"properties": {"status": one}}}} for one in states)
    expect("values of a status", release(old), release(new))

    one, two = {"name": "v1"}, {"name": "v2"}
    steps = [release(one), release(one, two), release(two, one | {"deprecated": True}), release(two)]
    for old, new in zip(steps, steps[1:]):
        expect(None, old, new)
    expect("does not serve it", steps[0], steps[2])
    expect("v1: removed", steps[1], steps[3])
    expect("v1: removed", release(two, one), steps[3])
    expect("schema differs", steps[0], release(one, two | {"schema": {}}))
    expect("crd removed", steps[0], None)

    real = read(CRDS)["imclusters.carillon.dev"]
    expect(None, real, real)
    changed = copy.deepcopy(real)
    for version in changed["versions"]:
        del version["subresources"]["scale"]
    expect("subresource scale changed", real | {"versions": real["versions"][:1]}, changed)

    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        file = Path(shutil.copy(CRDS / "imcluster.yaml", directory))
        results = [check(directory)]
        store(directory)
        results.append(check(directory))
        file.write_text(file.read_text().replace(" hibernated:", " asleep:"))
        results.append(check(directory))
    for text, result in zip(["is missing", "None", "spec.hibernated: removed"], results):
        if text not in str(result):
            sys.exit(f"error: scripts/check/crds.py should report {text}, but reports {result}")


def main():
    match sys.argv[1:]:
        case []:
            if error := check(CRDS):
                sys.exit(error)
            print("crds: compatible with crds/released")
        case ["--release"]:
            if (CRDS / "released").exists() and (error := check(CRDS)):
                sys.exit(error)
            store(CRDS)
            print("stored the baseline of the CRDs in crds/released")
        case ["--self-test"]:
            self_test()
        case _:
            sys.exit(__doc__)


if __name__ == "__main__":
    main()

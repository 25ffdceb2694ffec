#!/usr/bin/env python3
"""Generates the bundle for the Operator Lifecycle Manager (OLM) from a chart.

    scripts/release/render-olm.py CHART DIRECTORY

Writes manifests/ and metadata/ into the directory. Prints the admission policy, which OLM cannot install.
"""

import json
import os
import re
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
YQ = Path(os.environ.get("CARILLON_CACHE", Path.home() / ".cache/carillon")) / "bin/yq"
PACKAGE = "carillon"
CHANNEL = "candidate"

# OLM installs these as they are.
COPIED = {"CustomResourceDefinition", "Service", "PodDisruptionBudget"}
# OLM creates these from the ClusterServiceVersion.
CONVERTED = {"Deployment", "ServiceAccount", "Role", "RoleBinding", "ClusterRole", "ClusterRoleBinding"}
# OLM rejects a bundle with these, so users apply them.
SEPARATE = {"ValidatingAdmissionPolicy", "ValidatingAdmissionPolicyBinding"}
# Users choose the namespace. Only OLM of OpenShift 4.20 or later is sure to accept a NetworkPolicy.
OMITTED = {"Namespace", "NetworkPolicy"}


def run(*command, text=None):
    return subprocess.run(command, input=text, stdout=subprocess.PIPE, text=True, check=True).stdout


def parse(text):
    lines = run(YQ, "--output-format=json", "--indent=0", text=text).splitlines()
    return [document for document in map(json.loads, lines) if document]


def to_yaml(document):
    return run(YQ, "--input-format=json", "--output-format=yaml", "--prettyPrint", text=json.dumps(document))


def of_kind(objects, kind):
    return [item for item in objects if item["kind"] == kind]


def check_supported(objects):
    """Fails if the chart has something that the bundle would silently lack."""
    unknown = {item["kind"] for item in objects} - COPIED - CONVERTED - SEPARATE - OMITTED
    if unknown:
        sys.exit(f"error: the chart has new kinds {sorted(unknown)}; add them to a set in {__file__}")
    for crd in of_kind(objects, "CustomResourceDefinition"):
        if crd["spec"].get("conversion", {}).get("strategy") == "Webhook":
            sys.exit(f"error: {crd['metadata']['name']} has a webhook; add webhookdefinitions in {__file__}")


def permissions(objects, kind):
    """Returns the rules that the bindings of a kind grant, for each ServiceAccount."""
    roles = {(item["kind"], item["metadata"]["name"]): item for item in objects}
    rules = {}
    for binding in of_kind(objects, kind):
        role = roles[binding["roleRef"]["kind"], binding["roleRef"]["name"]]
        for subject in binding["subjects"]:
            rules.setdefault(subject["name"], []).extend(role["rules"])
    return [{"serviceAccountName": name, "rules": granted} for name, granted in rules.items()]


def adapt_pod(pod):
    # OpenShift rejects a user outside of the namespace's range. Elsewhere the image's user applies.
    for field in ("runAsUser", "runAsGroup"):
        pod["securityContext"].pop(field, None)
    # A Subscription can override variables, but not arguments.
    (container,) = pod["containers"]
    for argument in container.pop("args"):
        option, value = argument.removeprefix("--").split("=", 1)
        name = "CARILLON_OPERATOR_" + option.upper().replace("-", "_")
        container["env"].append({"name": name, "value": value})


def owned_crds(objects):
    return [
        {
            "name": crd["metadata"]["name"],
            "kind": crd["spec"]["names"]["kind"],
            "displayName": crd["spec"]["names"]["kind"],
            "version": version["name"],
            "description": version["schema"]["openAPIV3Schema"]["description"].split("\n\n")[0],
        }
        for crd in of_kind(objects, "CustomResourceDefinition")
        for version in crd["spec"]["versions"]
        if version["served"]
    ]


def examples():
    """Returns the first example of each kind in the documentation."""
    first = {}
    for name in ("one-node.yaml", "backups.yaml"):
        for item in parse((ROOT / "docs/examples/kubernetes" / name).read_text()):
            if item["apiVersion"].startswith("carillon.dev/"):
                item["metadata"].pop("namespace", None)
                first.setdefault(item["kind"], item)
    return list(first.values())


def related_images(operator_image, node_image):
    """Returns the images that a mirror of the bundle must copy."""
    images = [{"name": "operator", "image": operator_image}]
    for version, digest in node_image["digests"].items():
        images.append({"name": f"node-{version}", "image": f"{node_image['repository']}@{digest}"})
    return images


def cluster_service_version(chart, values, objects):
    (csv,) = parse((ROOT / "packaging/olm.yaml").read_text())
    (deployment,) = of_kind(objects, "Deployment")
    pod = deployment["spec"]["template"]["spec"]
    adapt_pod(pod)
    image = pod["containers"][0]["image"]
    csv["metadata"]["name"] = f"{PACKAGE}.v{chart['version']}"
    csv["metadata"]["annotations"] |= {
        "alm-examples": json.dumps(examples(), indent=2),
        "containerImage": image,
        "description": chart["description"],
    }
    metadata = deployment["metadata"]
    install = {
        "deployments": [{"name": metadata["name"], "label": metadata["labels"], "spec": deployment["spec"]}],
        "permissions": permissions(objects, "RoleBinding"),
        "clusterPermissions": permissions(objects, "ClusterRoleBinding"),
    }
    csv["spec"] |= {
        "description": csv["spec"]["description"].replace("VERSION", chart["version"]),
        "version": chart["version"],
        "minKubeVersion": re.search(r"\d+\.\d+\.\d+", chart["kubeVersion"]).group(),
        "keywords": chart["keywords"],
        "customresourcedefinitions": {"owned": owned_crds(objects)},
        "relatedImages": related_images(image, values["nodeImage"]),
        "install": {"strategy": "deployment", "spec": install},
    }
    return csv


def main(chart_directory, out):
    (chart,) = parse((chart_directory / "Chart.yaml").read_text())
    (values,) = parse((chart_directory / "values.yaml").read_text())
    rendered = run(ROOT / "scripts/release/render-bundle.sh", chart_directory)
    objects = parse(re.sub(r"(?m)^ *app.kubernetes.io/managed-by: .*\n", "", rendered))
    check_supported(objects)
    for item in objects:
        item["metadata"].pop("namespace", None)

    # The ClusterRoles without a binding extend the built-in roles.
    bindings = of_kind(objects, "ClusterRoleBinding") + of_kind(objects, "RoleBinding")
    bound = {binding["roleRef"]["name"] for binding in bindings}
    manifests = [role for role in of_kind(objects, "ClusterRole") if role["metadata"]["name"] not in bound]
    manifests += [item for item in objects if item["kind"] in COPIED]
    manifests.append(cluster_service_version(chart, values, objects))
    (out / "manifests").mkdir(parents=True)
    for item in manifests:
        name = f"{item['metadata']['name']}.{item['kind'].lower()}.yaml"
        (out / "manifests" / name).write_text(to_yaml(item))

    annotations = {
        "mediatype.v1": "registry+v1",
        "manifests.v1": "manifests/",
        "metadata.v1": "metadata/",
        "package.v1": PACKAGE,
        "channels.v1": CHANNEL,
        "channel.default.v1": CHANNEL,
    }
    annotations = {f"operators.operatorframework.io.bundle.{key}": value for key, value in annotations.items()}
    (out / "metadata").mkdir()
    (out / "metadata/annotations.yaml").write_text(to_yaml({"annotations": annotations}))
    print("---\n".join(to_yaml(item) for item in objects if item["kind"] in SEPARATE), end="")


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    main(Path(sys.argv[1]), Path(sys.argv[2]))

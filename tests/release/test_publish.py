#!/usr/bin/env python3
"""Runs scripts/release/publish.sh with a registry on the loopback address and a local key, and checks the result.

The images contain a stand-in program. VALIDATE_OLM=1 also runs the validators of the Operator Framework,
which compile for some minutes.
"""

import base64
import hashlib
import json
import os
import re
import shutil
import subprocess
import tarfile
import tempfile
import time
import unittest
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
BIN = Path(os.environ.get("CARILLON_CACHE", Path.home() / ".cache/carillon")) / "bin"
VERSION = re.search(r"(?m)^version: (.*)", (ROOT / "charts/carillon/Chart.yaml").read_text()).group(1)
PLATFORMS = {"x86_64": "linux/amd64", "aarch64": "linux/arm64"}
IMAGES = ("node", "operator")
POLICY_KINDS = ["ValidatingAdmissionPolicy", "ValidatingAdmissionPolicyBinding"]
os.environ |= {"PATH": f"{BIN}:{os.environ['PATH']}", "COSIGN_PASSWORD": ""}


def run(*command, cwd=ROOT, text=None, **variables):
    environment = os.environ | {name: str(value) for name, value in variables.items()}
    done = subprocess.run(command, cwd=cwd, input=text, env=environment, capture_output=True, text=True)
    if done.returncode:
        raise RuntimeError(f"{command} failed:\n{done.stdout}{done.stderr}")
    return done.stdout.strip()


def parse(text):
    lines = run("yq", "--output-format=json", "--indent=0", text=text).splitlines()
    return [document for document in map(json.loads, lines) if document]


def of_kind(objects, *kinds):
    return [item for item in objects if item["kind"] in kinds]


def pod_of(deployment):
    return deployment["spec"]["template"]["spec"]


def variables_of(deployment):
    return {item["name"]: item.get("value") for item in pod_of(deployment)["containers"][0]["env"]}


def write_checksums(dist):
    for architecture in PLATFORMS:
        files = [file.name for file in dist.glob(f"carillon-*-{architecture}.*")]
        (dist / f"SHA256SUMS-{architecture}").write_text(run("sha256sum", *files, cwd=dist) + "\n")


def build_dist(dist, programs):
    """Builds the images, the SBOMs and the chart of `make dist`. A stand-in for uname selects the architecture."""
    dist.mkdir()
    programs.mkdir()
    for program in ("carillon", "carillon-node", "carillon-operator"):
        shutil.copy(shutil.which("true"), programs / program)
    for architecture in PLATFORMS:
        (programs / "uname").write_text(f"#!/bin/sh\necho {architecture}\n")
        (programs / "uname").chmod(0o755)
        for image in IMAGES:
            file = dist / f"carillon-{image}-{VERSION}-{architecture}"
            variables = {"CARILLON_IMAGE_BIN_DIR": programs, "PATH": f"{programs}:{os.environ['PATH']}"}
            run("scripts/release/build-image.sh", image, f"carillon.dev/{image}:test", f"{file}.tar", **variables)
            component = {"type": "application", "name": f"{image}-{architecture}"}
            sbom = {"bomFormat": "CycloneDX", "specVersion": "1.5", "metadata": {"component": component}}
            Path(f"{file}.cdx.json").write_text(json.dumps(sbom))
    write_checksums(dist)
    chart = shutil.copytree(ROOT / "charts/carillon", programs / "chart")
    shutil.copy(ROOT / "LICENSE", chart)
    run("helm", "package", chart, "--destination", dist)


def start_registry(work, add_cleanup):
    """Starts a registry on the loopback address, and returns its port."""
    log = work / "registry.log"
    with log.open("w") as file:
        server = subprocess.Popen(["crane", "registry", "serve", "--address=127.0.0.1:0"], stderr=file)
    add_cleanup(server.wait)
    add_cleanup(server.kill)
    deadline = time.monotonic() + 60
    while not (port := re.search(r"serving on port (\d+)\n", log.read_text())):
        if server.poll() is not None or time.monotonic() > deadline:
            raise RuntimeError(f"the registry did not start: {log.read_text()}")
        time.sleep(0.05)
    return port.group(1)


class Release(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.work = Path(tempfile.mkdtemp())
        cls.addClassCleanup(shutil.rmtree, cls.work)
        cls.registry = f"127.0.0.1:{start_registry(cls.work, cls.addClassCleanup)}/example"
        cls.dist = cls.work / "dist"
        build_dist(cls.dist, cls.work / "programs")
        run("cosign", "generate-key-pair", cwd=cls.work)
        cls.key = ("--key", cls.work / "cosign.pub", "--insecure-ignore-tlog")
        cls.publish(cls.dist)
        cls.digests = {image: run("crane", "digest", cls.tag(f"carillon-{image}")) for image in IMAGES}
        for name in ("kustomize", "olm"):
            run("tar", "-xf", cls.dist / f"carillon-{VERSION}-{name}.tar.gz", cwd=cls.work)
        cls.base = cls.work / f"carillon-{VERSION}-kustomize"
        cls.olm = cls.work / f"carillon-{VERSION}-olm"
        cls.bundle = parse((cls.dist / f"carillon-{VERSION}-bundle.yaml").read_text())
        cls.manifests = parse("---\n".join(file.read_text() for file in cls.olm.glob("manifests/*")))
        (cls.csv,) = of_kind(cls.manifests, "ClusterServiceVersion")
        cls.install = cls.csv["spec"]["install"]["spec"]

    @classmethod
    def publish(cls, dist, registry=None):
        run("scripts/release/publish.sh", dist, registry or cls.registry, CARILLON_SIGNING_KEY=cls.work / "cosign.key")

    @classmethod
    def tag(cls, repository):
        return f"{cls.registry}/{repository}:{VERSION}"

    def copy_dist(self):
        return shutil.copytree(self.dist, self.work / self.id())

    def assert_pinned(self, deployment, registry=None):
        registry = registry or self.registry
        image = pod_of(deployment)["containers"][0]["image"]
        self.assertEqual(image, f"{registry}/carillon-operator@{self.digests['operator']}")
        variables = variables_of(deployment)
        self.assertEqual(variables["CARILLON_OPERATOR_IMAGE_REPOSITORY"], f"{registry}/carillon-node")
        digests = variables["CARILLON_OPERATOR_IMAGE_DIGESTS"].split(",")
        self.assertIn(f"{VERSION}={self.digests['node']}", digests)

    def test_workflow_passes_actionlint(self):
        run("actionlint", *ROOT.glob(".github/workflows/*.yml"))

    def test_digest_names_an_index_of_both_platforms(self):
        for image, digest in self.digests.items():
            index = json.loads(run("crane", "manifest", f"{self.registry}/carillon-{image}@{digest}"))
            platforms = ["{os}/{architecture}".format(**item["platform"]) for item in index["manifests"]]
            self.assertEqual(platforms, list(PLATFORMS.values()))

    def test_each_platform_is_non_root_and_signed_with_its_own_sbom(self):
        for image in IMAGES:
            for architecture, platform in PLATFORMS.items():
                name = run("crane", "digest", "--full-ref", "--platform", platform, self.tag(f"carillon-{image}"))
                self.assertEqual(json.loads(run("crane", "config", name))["config"]["User"], "65532")
                self.assert_signed(name)
                envelope = json.loads(run("cosign", "verify-attestation", *self.key, "--type=cyclonedx", name))
                sbom = json.loads(base64.b64decode(envelope["payload"]))["predicate"]
                self.assertEqual(sbom["metadata"]["component"]["name"], f"{image}-{architecture}")

    def assert_signed(self, name):
        # `cosign verify` also accepts an attestation, so check the type.
        verified = json.loads(run("cosign", "verify", *self.key, name))
        self.assertIn("https://sigstore.dev/cosign/sign/v1", [item["critical"]["type"] for item in verified])

    def test_listed_digests_match_the_tags_and_are_signed(self):
        listed = (self.dist / f"carillon-{VERSION}-digests.txt").read_text().split()
        repositories = ["carillon-node", "carillon-operator", "charts/carillon", "carillon-olm-bundle"]
        self.assertEqual(listed, [run("crane", "digest", "--full-ref", self.tag(name)) for name in repositories])
        for name in listed:
            self.assert_signed(name)

    def test_another_key_does_not_verify(self):
        run("cosign", "generate-key-pair", "--output-key-prefix=other", cwd=self.work)
        with self.assertRaisesRegex(RuntimeError, "signature"):
            key = self.work / "other.pub"
            run("cosign", "verify", "--key", key, "--insecure-ignore-tlog", self.tag("carillon-node"))

    def test_signed_checksums_cover_all_files(self):
        run("cosign", "verify-blob", *self.key, "--bundle=SHA256SUMS.sigstore.json", "SHA256SUMS", cwd=self.dist)
        files = [file for file in self.dist.iterdir() if not file.name.startswith("SHA256SUMS")]
        expected = [f"{hashlib.sha256(file.read_bytes()).hexdigest()}  {file.name}" for file in files]
        self.assertCountEqual((self.dist / "SHA256SUMS").read_text().splitlines(), expected)

    def render_published_chart(self, *options):
        chart = (f"oci://{self.registry}/charts/carillon", "--version", VERSION, "--plain-http")
        rendered = run("helm", "template", "carillon", *chart, "--kube-version=1.34.0", *options)
        return of_kind(parse(rendered[rendered.index("---") :]), "Deployment")[0]

    def test_chart_pins_the_images(self):
        self.assert_pinned(self.render_published_chart())

    def test_chart_has_the_licence_that_only_its_archive_has(self):
        chart = (f"oci://{self.registry}/charts/carillon", "--version", VERSION, "--plain-http")
        run("helm", "pull", *chart, "--untar", "--untardir", self.work / "pulled")
        self.assertEqual((self.work / "pulled/carillon/LICENSE").read_text(), (ROOT / "LICENSE").read_text())

    def test_second_run_keeps_the_values_of_the_chart(self):
        dist = self.copy_dist()
        name = f"carillon-{VERSION}.tgz"
        self.publish(dist, f"{self.registry}/again")
        first, second = (run("helm", "show", "values", directory / name) for directory in (self.dist, dist))
        self.assertEqual(second.replace(f"{self.registry}/again", self.registry), first)

    def test_chart_uses_tags_when_the_digests_are_cleared(self):
        deployment = self.render_published_chart("--set=image.digest=,nodeImage.digests=null")
        self.assertEqual(pod_of(deployment)["containers"][0]["image"], self.tag("carillon-operator"))
        self.assertNotIn("CARILLON_OPERATOR_IMAGE_DIGESTS", variables_of(deployment))

    def test_plain_yaml_pins_the_images_and_equals_the_kustomize_base(self):
        self.assert_pinned(*of_kind(self.bundle, "Deployment"))
        self.assertCountEqual(parse(run("kustomize", "build", self.base)), self.bundle)

    def build_overlay(self):
        example = (ROOT / "docs/examples/kustomize/kustomization.yaml").read_text()
        overlay = self.work / "overlay"
        overlay.mkdir(exist_ok=True)
        example = example.replace("VERSION", VERSION).replace("REGISTRY", self.registry)
        (overlay / "kustomization.yaml").write_text(example)
        return parse(run("kustomize", "build", overlay))

    def test_overlay_moves_all_objects_and_references(self):
        objects = self.build_overlay()
        self.assertEqual(len(objects), len(self.bundle))
        self.assertEqual(of_kind(objects, "Namespace")[0]["metadata"]["name"], "chat-operator")
        # Names of cluster-wide objects contain the old namespace. No field may refer to it.
        self.assertNotIn('"carillon-system"', json.dumps(objects))
        names = {(item["kind"], item["metadata"].get("namespace"), item["metadata"]["name"]) for item in objects}
        (deployment,) = of_kind(objects, "Deployment")
        account = {"kind": "ServiceAccount", "namespace": "chat-operator"}
        account["name"] = pod_of(deployment)["serviceAccountName"]
        self.assertIn(tuple(account.values()), names)
        for binding in of_kind(objects, "RoleBinding", "ClusterRoleBinding"):
            self.assertEqual(binding["subjects"], [account])
            role = binding["roleRef"]
            self.assertIn((role["kind"], "chat-operator" if role["kind"] == "Role" else None, role["name"]), names)
        (binding,) = of_kind(objects, "ValidatingAdmissionPolicyBinding")
        self.assertIn(("ValidatingAdmissionPolicy", None, binding["spec"]["policyName"]), names)

    def test_overlay_keeps_the_digests_of_a_release(self):
        (deployment,) = of_kind(self.build_overlay(), "Deployment")
        self.assert_pinned(deployment, "registry.example.com")

    def test_olm_bundle_pins_the_images(self):
        self.assert_pinned(*self.install["deployments"])
        related = [item["image"] for item in self.csv["spec"]["relatedImages"]]
        for image, digest in self.digests.items():
            self.assertIn(f"{self.registry}/carillon-{image}@{digest}", related)

    def test_olm_bundle_has_the_rules_and_crds_of_the_chart(self):
        for kind, field in (("Role", "permissions"), ("ClusterRole", "clusterPermissions")):
            holders = self.install[field] + of_kind(self.manifests, kind)
            expected = [rule for role in of_kind(self.bundle, kind) for rule in role["rules"]]
            self.assertCountEqual([rule for holder in holders for rule in holder["rules"]], expected)
        crds = of_kind(self.bundle, "CustomResourceDefinition")
        self.assertCountEqual(of_kind(self.manifests, "CustomResourceDefinition"), crds)
        owned = {item["name"] for item in self.csv["spec"]["customresourcedefinitions"]["owned"]}
        self.assertEqual(owned, {crd["metadata"]["name"] for crd in crds})

    def test_olm_pod_has_no_fixed_user(self):
        context = pod_of(*self.install["deployments"])["securityContext"]
        self.assertEqual(context, {"runAsNonRoot": True, "seccompProfile": {"type": "RuntimeDefault"}})

    def test_operator_reads_the_variables_that_replace_arguments(self):
        source = (ROOT / "operator/src/process.rs").read_text()
        of_chart = variables_of(*of_kind(self.bundle, "Deployment"))
        for name in variables_of(*self.install["deployments"]).keys() - of_chart.keys():
            self.assertIn(f'env = "{name}"', source)

    def test_admission_policy_is_beside_the_olm_bundle(self):
        policy = parse((self.dist / f"carillon-{VERSION}-admission-policy.yaml").read_text())
        expected = of_kind(self.bundle, *POLICY_KINDS)
        self.assertEqual([item["spec"] for item in policy], [item["spec"] for item in expected])
        self.assertEqual(of_kind(self.manifests, *POLICY_KINDS), [])

    def test_olm_image_has_the_files_and_labels_of_the_bundle(self):
        name = self.tag("carillon-olm-bundle")
        (metadata,) = parse((self.olm / "metadata/annotations.yaml").read_text())
        self.assertEqual(json.loads(run("crane", "config", name))["config"]["Labels"], metadata["annotations"])
        run("crane", "export", name, self.work / "olm.tar")
        with tarfile.open(self.work / "olm.tar") as image:
            files = {Path(item.name): image.extractfile(item).read() for item in image if item.isfile()}
        self.assertEqual(files, {file.relative_to(self.olm): file.read_bytes() for file in self.olm.glob("*/*")})

    @unittest.skipUnless(os.environ.get("VALIDATE_OLM"), "needs VALIDATE_OLM=1")
    def test_olm_bundle_passes_the_validators(self):
        program = self.work / "validate-olm"
        build = '. scripts/environment.sh && cd tests/release/validate-olm && run_go build -o "$0" .'
        run("bash", "-c", build, program)
        print(run(program, self.olm))
        broken = shutil.copytree(self.olm, self.work / "broken")
        next(broken.glob("manifests/*.customresourcedefinition.yaml")).unlink()
        with self.assertRaisesRegex(RuntimeError, "not found in bundle"):
            run(program, broken)

    def test_rejects_development_builds_for_a_real_registry(self):
        dist = self.copy_dist()
        (dist / "DEVELOPMENT-x86_64.txt").touch()
        with self.assertRaisesRegex(RuntimeError, "has development builds"):
            run("scripts/release/publish.sh", dist, "registry.test/example")

    def test_rejects_a_root_image(self):
        dist = self.copy_dist()
        out = dist / f"carillon-operator-{VERSION}-aarch64.tar"
        path = f"{self.work / 'programs'}:{os.environ['PATH']}"
        run("scripts/release/pack-image.sh", "--name", "root:test", "--root", self.base, "--out", out, PATH=path)
        write_checksums(dist)
        with self.assertRaisesRegex(RuntimeError, "no numeric user other than root"):
            self.publish(dist)

    def test_rejects_an_image_of_the_wrong_architecture(self):
        dist = self.copy_dist()
        shutil.copy(dist / f"carillon-node-{VERSION}-x86_64.tar", dist / f"carillon-node-{VERSION}-aarch64.tar")
        with self.assertRaisesRegex(RuntimeError, "missing or damaged"):
            self.publish(dist)
        write_checksums(dist)
        with self.assertRaisesRegex(RuntimeError, "no image for linux/arm64"):
            self.publish(dist)

    def test_rejects_other_content_for_a_published_version(self):
        dist = self.copy_dist()
        node, operator = (dist / f"carillon-{image}-{VERSION}-x86_64.tar" for image in IMAGES)
        shutil.copy(operator, node)
        write_checksums(dist)
        with self.assertRaisesRegex(RuntimeError, "exists with other content"):
            self.publish(dist)


if __name__ == "__main__":
    unittest.main()

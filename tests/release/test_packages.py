#!/usr/bin/env python3
"""Installs each SDK of `make dist` into an empty project, and runs a first chat with the node of the archive.

    tests/release/test_packages.py DIST-DIRECTORY [UNITTEST-ARGUMENT...]

The programs are the examples of the packed READMEs, so these are tested, too.
"""

import os
import platform
import re
import shutil
import subprocess
import sys
import tempfile
import unittest
import zipfile
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
sys.dont_write_bytecode = True
sys.path.insert(0, str(ROOT / "tests/compatibility"))
from cluster import Cluster

CACHE = Path(os.environ.get("CARILLON_CACHE", Path.home() / ".cache/carillon"))
LICENSE = (ROOT / "LICENSE").read_text()
# A phrase from the licence of each library that is not in Rust.
IN_LIBRARY = {"AWS-LC": "The OpenSSL Project", "SQLite": "May you do good and not evil"}
IN_PROGRAMS = IN_LIBRARY | {
    "RocksDB": "The LevelDB Authors",
    "zstd": "For Zstandard software",
    "lz4": "LZ4 Library",
    "jemalloc": "Jason Evans",
    "the web chat and the console": "react-dom",
}
POM = """<project><modelVersion>4.0.0</modelVersion>
<groupId>example</groupId><artifactId>app</artifactId><version>1</version>
<dependencies><dependency>
<groupId>dev.carillon</groupId><artifactId>{artifact}</artifactId><version>{version}</version>
</dependency></dependencies></project>"""
KOTLIN_MAIN = "\nfun main(arguments: Array<String>) = kotlinx.coroutines.runBlocking { firstChat(arguments[0], File(\"store\")) }"
RENDER = """
import { createElement } from "react";
import { renderToString } from "react-dom/server";
import { Chat } from "./chat.mjs";
renderToString(createElement(Chat));
console.log("rendered");
"""


def run(*command, cwd=ROOT):
    done = subprocess.run(command, cwd=cwd, capture_output=True, text=True, timeout=900)
    if done.returncode:
        raise RuntimeError(f"{command} failed:\n{done.stdout}{done.stderr}")
    return done.stdout.strip()


def packed(pattern):
    (file,) = DIST.glob(pattern)
    return file


class Packages(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        run("scripts/build/require.sh", "node", "java", "maven")
        os.environ["MAVEN_OPTS"] = "-XX:TieredStopAtLevel=1"
        cls.version = run("scripts/release/version.py")
        cls.name = f"carillon-{cls.version}-linux-{platform.machine()}"
        work = Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
        run("tar", "-xf", DIST / f"{cls.name}.tar.gz", cwd=work)
        cls.programs = work / cls.name
        os.environ["CARILLON_NODE_BIN"] = str(cls.programs / "carillon-node")
        # The machine may be busy, and these tests are not about overload.
        cluster = Cluster(nodes=1, shards=2, extra='[clients]\nload_shedding_delay = "0s"\n')
        (node,) = cls.enterClassContext(cluster).nodes
        cls.endpoint, cls.web_endpoint = f"http://{node.client}", f"http://{node.web}"

    def setUp(self):
        self.project = Path(self.enterContext(tempfile.TemporaryDirectory()))

    def run_here(self, *command):
        return run(*command, cwd=self.project)

    def save_example(self, page, file, ending=""):
        code = re.search(r"(?s)```(?:python|kotlin|java|tsx?)\n(.*?)```", page)[1]
        code = code.replace("http://127.0.0.1:7401", self.endpoint).replace("http://127.0.0.1:7801", self.web_endpoint)
        (self.project / file).write_text(code + ending)

    def assert_licences(self, directory, phrases=None):
        self.assertEqual((directory / "LICENSE").read_text(), LICENSE)
        for library, phrase in (phrases or {}).items():
            self.assertTrue(phrase in (directory / "THIRD-PARTY-LICENSES.txt").read_text(), f"{library} is missing")

    def npm_install(self, name, *others):
        """Returns the package's README, as do the next two functions."""
        (self.project / "package.json").write_text('{"type": "module"}')
        self.run_here("npm", "install", "--no-audit", DIST / f"carillon-{name}-{self.version}.tgz", *others)
        installed = self.project / "node_modules/@carillon" / name
        self.assert_licences(installed)
        return (installed / "README.md").read_text()

    def pip_install(self, name, phrases=None):
        self.run_here(sys.executable, "-m", "venv", "venv")
        self.run_here("venv/bin/pip", "install", "--no-compile", packed(f"{name}-{self.version}-*.whl"))
        (info,) = self.project.glob(f"venv/lib/*/site-packages/{name}-*.dist-info")
        self.assert_licences(info / "licenses", phrases)
        return (info / "METADATA").read_text()

    def maven(self, *arguments):
        self.run_here("mvn", "--batch-mode", "--quiet", f"-Dmaven.repo.local={CACHE}/maven", *arguments)

    def maven_install(self, artifact, jar, phrases=None):
        """Also copies the jar and its dependencies to lib."""
        shutil.rmtree(CACHE / "maven/dev/carillon" / artifact, ignore_errors=True)
        self.maven("install:install-file", f"-Dfile={DIST / jar}", f"-DpomFile={DIST}/{artifact}-{self.version}.pom")
        (self.project / "pom.xml").write_text(POM.format(artifact=artifact, version=self.version))
        self.maven("org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy-dependencies", "-DoutputDirectory=lib")
        documents = zipfile.Path(self.project / f"lib/{artifact}-{self.version}.jar", f"META-INF/{artifact}/")
        self.assert_licences(documents, phrases)
        return (documents / "README.md").read_text()

    def test_archive_and_debian_package_have_all_licences(self):
        self.assert_licences(self.programs, IN_PROGRAMS)
        self.run_here("dpkg-deb", "--extract", packed("carillon_*.deb"), ".")
        documents = self.project / "usr/share/doc/carillon"
        (documents / "copyright").rename(documents / "LICENSE")
        self.assert_licences(documents, IN_PROGRAMS)

    def test_typescript_sdk_chats(self):
        self.npm_install("client")
        self.save_example((ROOT / "docs/sdks/typescript.md").read_text(), "first.ts")
        self.assertRegex(self.run_here("node", "first.ts"), "Hello! sent$")

    def test_components_bundle_and_render_after_one_npm_install(self):
        self.save_example(self.npm_install("client", "react", "react-dom", "esbuild"), "chat.tsx")
        bundle = ("npx", "esbuild", "chat.tsx", "--bundle", "--format=esm", "--jsx=automatic")
        # This also resolves the code that the components load later.
        self.run_here(*bundle, "--external:react", "--external:react-dom", "--outfile=chat.mjs")
        self.assertIn("carillon", (self.project / "chat.css").read_text())
        self.assertEqual(self.run_here("node", "--input-type=module", "--eval", RENDER), "rendered")

    def test_python_sdk_chats(self):
        self.save_example(self.pip_install("carillon_client", IN_LIBRARY), "first.py")
        self.assertEqual(self.run_here("venv/bin/python", "first.py"), "ada: Hello!")

    def test_kotlin_sdk_chats(self):
        self.save_example(self.maven_install("carillon", f"{self.name}.jar", IN_LIBRARY), "First.kt", KOTLIN_MAIN)
        (library,) = self.project.glob("lib/kotlin-stdlib-*.jar")
        compiler = f"org.jetbrains.kotlin:kotlin-maven-plugin:{library.stem.rpartition('-')[2]}:compile"
        (self.project / "src/main/java").mkdir(parents=True)
        (self.project / "First.kt").rename(self.project / "src/main/java/First.kt")
        self.maven(compiler, "-Dkotlin.compiler.daemon=false", "-Dkotlin.compiler.jvmTarget=11")
        self.assertEqual(self.run_here("java", "-cp", "target/classes:lib/*", "FirstKt", self.endpoint), "alice: Hello!")

    def assert_sends(self, *command):
        # The example prints the message's seq. JavaScript marks a bigint with n.
        self.assertRegex(self.run_here(*command, self.endpoint), r"^[1-9]\d*n?$")

    def test_node_backend_sends(self):
        self.save_example(self.npm_install("backend"), "hello.ts")
        self.assert_sends("node", "hello.ts")

    def test_python_backend_sends(self):
        self.save_example(self.pip_install("carillon_backend"), "hello.py")
        self.assert_sends("venv/bin/python", "hello.py")

    def test_java_backend_sends(self):
        self.save_example(self.maven_install("carillon-backend", f"carillon-backend-{self.version}.jar"), "Hello.java")
        self.assert_sends("java", "-cp", "lib/*", "Hello.java")


if __name__ == "__main__":
    if len(sys.argv) < 2:
        sys.exit(f"usage: {sys.argv[0]} DIST-DIRECTORY [UNITTEST-ARGUMENT...]")
    DIST = Path(sys.argv.pop(1)).resolve()
    unittest.main()

"""The Java classes that the manual generates from a service's JSON Schema."""

import os
import re
import subprocess

from faults import QUORATE, FaultyCluster
from test_java import FLAGS, JAR, PACKAGE, run

PROJECT = "<modelVersion>4.0.0</modelVersion><groupId>test</groupId><artifactId>generated</artifactId><version>1</version>"


def test_generated_classes_round_trip_a_command(tmp_path):
    page = (PACKAGE.parents[2] / "docs/how-to/generate-types.md").read_text()
    blocks = dict(re.findall(r"^```(\w+)\n(.*?)^```$", page, re.M | re.S))
    orders, schemas = QUORATE.parent / "examples/orders", tmp_path / "src/main/resources/schema"
    schemas.mkdir(parents=True)
    (schemas / "messages.json").write_bytes(subprocess.check_output([orders, "schema", "--json-schema"]))
    (tmp_path / "pom.xml").write_text(f"<project>{PROJECT}{blocks['xml']}</project>")
    (tmp_path / "Example.java").write_text(blocks["java"])

    goals = ["generate-sources", "org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy-dependencies"]
    environment = {**os.environ, "MAVEN_OPTS": f"{os.environ.get('MAVEN_OPTS', '')} -XX:TieredStopAtLevel=1"}
    subprocess.run(["mvn", "--batch-mode", "--no-transfer-progress", *goals], cwd=tmp_path, env=environment, check=True)
    path = ["-cp", f"{JAR}:{tmp_path}/classes:{tmp_path}/target/dependency/*"]
    sources = tmp_path.rglob("*.java")
    subprocess.run(["javac", "-J-XX:TieredStopAtLevel=1", *path, "-d", tmp_path / "classes", *sources], check=True)
    with FaultyCluster(tmp_path, program=orders, service="") as cluster:
        assert run(["java", *FLAGS, *path, "Example"], cluster) == "true\n"

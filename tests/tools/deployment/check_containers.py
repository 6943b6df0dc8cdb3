"""Runs `tollgate config check` for each container of a rendered chart or Compose file.

    check_containers.py chart BINARY RENDERED_YAML CERTIFICATE_DIRECTORY
    check_containers.py compose BINARY RENDERED_JSON

Each check gets the files, arguments and variables that the container would get. The script prints
one line for each container, which the caller compares with what it expects.
"""

import json
import shutil
import subprocess
import sys
import tempfile
import tomllib
from pathlib import Path

import yaml


def check(binary, name, arguments, variables, root):
    """Checks one container, whose file system is laid out under `root`."""
    command, option, path = arguments
    assert option == "--config", arguments
    kind = {"server": "node", "edge": "edge"}[command]
    file = root / path.lstrip("/")
    words = [binary, "--output", "json", "config", "check", "--kind", kind, file]
    report = json.loads(subprocess.run(words, env=variables, stdout=subprocess.PIPE, check=True).stdout)
    if kind == "edge":
        print(name, "edge", *report["environment"])
    else:
        members = ",".join(str(member["node"]) for member in tomllib.loads(file.read_text())["member"])
        print(name, f"node={report['node']} members={members}", *report["environment"])


def check_chart(binary, rendered, certificates):
    objects = [item for item in yaml.safe_load_all(Path(rendered).read_text()) if item]
    config_maps = {item["metadata"]["name"]: item["data"] for item in objects if item["kind"] == "ConfigMap"}
    for workload in (item for item in objects if item["kind"] == "StatefulSet"):
        pod = workload["spec"]["template"]["spec"]
        (container,) = pod["containers"]
        mounts = {mount["name"]: mount["mountPath"].lstrip("/") for mount in container["volumeMounts"]}
        variables = {item["name"]: item["value"] for item in container["env"] if "value" in item}
        with tempfile.TemporaryDirectory() as directory:
            root = Path(directory)
            for volume in pod["volumes"]:
                target = root / mounts[volume["name"]]
                if "secret" in volume:
                    shutil.copytree(certificates, target)
                else:
                    target.mkdir(parents=True)
                    for file, text in config_maps[volume["configMap"]["name"]].items():
                        (target / file).write_text(text)
            for ordinal in range(workload["spec"]["replicas"]):
                name = f"{workload['metadata']['name']}-{ordinal}"
                arguments = [word.replace("$(POD_NAME)", name) for word in container["args"]]
                check(binary, name, arguments, variables, root)


def check_compose(binary, rendered):
    for name, service in json.loads(Path(rendered).read_text())["services"].items():
        with tempfile.TemporaryDirectory() as directory:
            root = Path(directory)
            for volume in service["volumes"]:
                if volume["type"] == "bind":
                    shutil.copytree(volume["source"], root / volume["target"].lstrip("/"))
            check(binary, name, service["command"], service["environment"], root)


if __name__ == "__main__":
    {"chart": check_chart, "compose": check_compose}[sys.argv[1]](*sys.argv[2:])

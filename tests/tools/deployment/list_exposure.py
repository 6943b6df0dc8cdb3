"""Lists the ports of each Service of a rendered chart, and the rules of each NetworkPolicy.

    list_exposure.py RENDERED_YAML
"""

import json
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import yaml


def lines(item: dict[str, Any]) -> Iterator[str]:
    """Describes one Kubernetes object, if it is a Service or a NetworkPolicy."""
    spec = item.get("spec", {})
    if item["kind"] == "Service":
        ports = " ".join(str(port["port"]) for port in spec["ports"])
        yield f"Service {item['metadata']['name']} {spec.get('type', 'ClusterIP')} {ports}"
    elif item["kind"] == "NetworkPolicy":
        component = spec["podSelector"]["matchLabels"]["app.kubernetes.io/component"]
        for rule in spec["ingress"]:
            ports = " ".join(f"{port['port']}/{port.get('protocol', 'TCP')}" for port in rule["ports"])
            peers = json.dumps(rule["from"]) if rule.get("from") else "anywhere"
            yield f"NetworkPolicy {component} {ports} from {peers}"


if __name__ == "__main__":
    objects = yaml.safe_load_all(Path(sys.argv[1]).read_text())
    print(*sorted(line for item in objects if item for line in lines(item)), sep="\n")

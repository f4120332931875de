"""Runs the pods of the Helm chart as processes, with every feature on, in the Debian system that .ci/packages has made.

Each pod has its own network and mounts, the image's user and a read-only root. Usage: pods.py SYSTEM ipv4|ipv6
"""

import http.client
import json
import os
import re
import shlex
import shutil
import ssl
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

import yaml

ROOT, SYSTEM = Path(__file__).resolve().parents[1], Path(sys.argv[1]).resolve()
CHART, MANUAL = ROOT / "tools/packaging/chart", (ROOT / "docs/reference/kubernetes.md").read_text()
USER = 9640
NETWORK, MASK = {"ipv4": ("10.9.0.", "/24"), "ipv6": ("fd09::", "/64 nodad")}[sys.argv[2]]
# This takes the place of `kubectl create secret generic`, so that the manual's commands make a folder for each secret.
KUBECTL = "kubectl() { local from=${5#--from-file=}; mkdir -p secrets/$4; if [ -d $from ]; then cp $from/* secrets/$4; else cp $from secrets/$4; fi; }"


def shell(script: str) -> None:
    subprocess.run(["bash", "-ec", script], check=True)


def render(*flags: str) -> dict[str, Any]:
    """Checks the chart with these values, and returns its objects by kind and name."""
    flags = ("--set=cluster=7,secrets.nodeTls=quorate-node", *flags)
    subprocess.run(["helm", "lint", "--strict", "--quiet", CHART, *flags], check=True)
    objects = [
        one
        for one in yaml.safe_load_all(
            subprocess.check_output(["helm", "template", "bank", CHART, "--namespace=default", *flags])
        )
        if one
    ]
    Path("objects.yaml").write_text(
        yaml.dump_all(one for one in objects if "coreos" not in one["apiVersion"])
    )
    subprocess.run(["kubernetes-validate", "--strict", "--quiet", "objects.yaml"], check=True)
    return {f"{one['kind']}/{one['metadata']['name']}": one for one in objects}


def until(is_so: Callable[[], object]) -> None:
    deadline = time.monotonic() + 120
    while True:
        with suppress(OSError):
            if is_so():
                return
        assert time.monotonic() < deadline
        time.sleep(0.3)


def ip_of(pod: int) -> str:
    return f"{NETWORK}{pod + 1}"


class Pod:
    def __init__(self, number: int, objects: dict[str, Any]) -> None:
        self.name, self.ip = f"bank-{number}", ip_of(number)
        template = objects["StatefulSet/bank"]["spec"]["template"]
        spec = template["spec"]
        [self.container], volumes = spec["containers"], {one["name"]: one for one in spec["volumes"]}
        self.mounts = {"/dev": "/dev", "/proc": "/proc"}
        for mount in self.container["volumeMounts"]:
            folder, volume = Path(self.name, mount["name"]), volumes.get(mount["name"], {})
            folder.mkdir(parents=True, exist_ok=True)
            if secret := volume.get("secret"):
                shell(
                    f"install -g {USER} -m {secret['defaultMode']:o} secrets/{secret['secretName']}/* {folder}"
                )
            elif claim := volume.get("persistentVolumeClaim"):
                folder = Path(claim["claimName"])
                shell(f"install -d -g {USER} -m 2775 {folder}")
            elif "projected" in volume:
                script, settings = volume["projected"]["sources"]
                for name, text in objects[f"ConfigMap/{script['configMap']['name']}"]["data"].items():
                    (folder / name).write_text(text)
                for item in settings["downwardAPI"]["items"]:
                    annotation = item["fieldRef"]["fieldPath"].split("'")[1]
                    (folder / item["path"]).write_text(template["metadata"]["annotations"][annotation])
            else:
                shell(f"chgrp {USER} {folder}; chmod 2775 {folder}")
            self.mounts[mount["mountPath"]] = str(folder)
        self.process = subprocess.Popen(self.inside(*self.container["command"]))

    def inside(self, *command: str) -> list[str]:
        mounts = [
            f"mount --mkdir --rbind {source} {SYSTEM}{target}" for target, source in self.mounts.items()
        ]
        variables = f"PATH=/usr/sbin:/usr/bin HOSTNAME={self.name} QUORATE_LOG=error QUORATE_LOCATION="
        run = f"exec env -i {variables} chroot --userspec={USER}:{USER} {SYSTEM} {shlex.join(command)}"
        script = "; ".join(
            [f"mount --bind {SYSTEM} {SYSTEM}", *mounts, f"mount -o remount,bind,ro {SYSTEM}", run]
        )
        return ["ip", "netns", "exec", self.name, "bash", "-ec", script]

    def request(self, port: int, path: str, token: str = "", body: object = None) -> tuple[int, str]:
        tls = ssl.create_default_context(cafile="tls/node-1/nodes.pem")
        tls.check_hostname = False
        connection = (
            http.client.HTTPSConnection(self.ip, port, context=tls)
            if port == 8400 or path == "/metrics"
            else http.client.HTTPConnection(self.ip, port)
        )
        headers = {"content-type": "application/json"} | (
            {"authorization": f"Bearer {token}"} if token else {}
        )
        connection.request("POST" if body else "GET", path, json.dumps(body) if body else None, headers)
        response = connection.getresponse()
        return response.status, response.read().decode()

    def passes_its_probes(self) -> bool:
        assert self.process.poll() is None
        ports = {port["name"]: port["containerPort"] for port in self.container["ports"]}
        probes = [self.container[f"{kind}Probe"]["httpGet"] for kind in ("startup", "liveness", "readiness")]
        return all(self.request(ports[probe["port"]], probe["path"])[0] == 200 for probe in probes)

    def stop(self) -> None:
        self.process.terminate()
        assert self.process.wait() == 0


def make_the_network() -> None:
    shell(
        f"mount -t tmpfs none /run; ip link add pods type bridge; ip address add {NETWORK}254{MASK} dev pods; ip link set pods up"
    )
    (SYSTEM / "etc/hosts").write_text(
        "".join(f"{ip_of(number)} bank-{number}.bank.default.svc.cluster.local.\n" for number in range(3))
    )
    for number in range(3):
        pod = f"bank-{number}"
        shell(f"""ip netns add {pod}; ip link add {pod} up master pods type veth peer name eth0 netns {pod}
            ip -n {pod} address add {ip_of(number)}{MASK} dev eth0; ip -n {pod} link set eth0 up; ip -n {pod} link set lo up""")


def check() -> None:
    version = subprocess.check_output(["quorate", "--version"], text=True).split()[1]
    assert f'"quorate:{version}"' in json.dumps(render()), "the chart has another version"
    render("--set=secrets.tokens=a,secrets.httpTls=b,storage.className=c,tigerbeetle=true,replicas=5")
    for values in (
        "secrets.tokens=a",
        "http.behindProxy=true",
        "settings.trust_network=false",
        "nodeNumbers.0=2",
        "replica=5",
        "cluster=null",
    ):
        assert subprocess.run(
            ["helm", "template", "bank", CHART, f"--set=cluster=7,settings.trust_network=true,{values}"],
            capture_output=True,
            check=False,
        ).returncode, values

    blocks = re.findall(r"```\w+\n(.*?)```", MANUAL, re.DOTALL)
    shell(f"{KUBECTL}\n{blocks[1]}")
    Path("bank.yaml").write_text(blocks[2])
    Path("share.yaml").write_text(next(block for block in blocks if "extraVolumes" in block))
    flags = ["--values=bank.yaml,share.yaml", "--set=groups=2,cores=2,tigerbeetle=true"]
    objects, token = render(*flags), Path("shop.token").read_text().strip()
    assert objects["PrometheusRule/bank"]["spec"]["groups"] and json.loads(
        objects["ConfigMap/bank-dashboard"]["data"]["quorate.json"]
    )
    # The others must not take a founder that is still alone for a cluster that has lost their disks.
    pods = [Pod(0, objects)]
    until(lambda: "only 1 of 3" in pods[0].request(9640, "/ready")[1])
    pods += [Pod(number, objects) for number in (1, 2)]
    until(lambda: all(pod.passes_its_probes() for pod in pods))
    subprocess.run(pods[0].inside("quorate", "status", "--until=healthy"), check=True)
    accounts = [{"id": id, "ledger": 1, "code": 1} for id in (1, 2)]
    payment = [{"id": 3, "debit_account_id": 1, "credit_account_id": 2, "amount": 5, "ledger": 1, "code": 1}]
    assert [pods[0].request(8400, "/v1/accounts", one, accounts)[0] for one in ("", token)] == [401, 200]
    assert '"created"' in pods[1].request(8400, "/v1/transfers", token, payment)[1]
    [scrape] = objects["PodMonitor/bank"]["spec"]["podMetricsEndpoints"]
    assert scrape["scheme"] == "https"
    assert Path("secrets", *scrape["tlsConfig"]["ca"]["secret"].values()).exists()
    secret = Path("secrets", *scrape["authorization"]["credentials"].values()).read_text().strip()
    assert [pods[0].request(9640, scrape["path"], one)[0] for one in ("", secret)] == [401, 200]

    founded = render(*flags, "--set=founding=false")
    assert founded["StatefulSet/bank"] == objects["StatefulSet/bank"]
    subprocess.run(pods[2].inside(*pods[2].container["lifecycle"]["preStop"]["exec"]["command"]), check=True)
    pods[2].stop()
    shutil.rmtree("bank-2")
    pods[2] = Pod(2, founded)
    flags_file = Path("bank-2/data/flags")
    until(lambda: "--lost-disk" in Path(f"/proc/{pods[2].process.pid}/cmdline").read_text())
    until(lambda: pods[2].passes_its_probes() and not flags_file.exists())
    subprocess.run(pods[2].inside("quorate", "status", "--until=healthy"), check=True)
    pods[0].stop()
    until(lambda: '"exists"' in pods[2].request(8400, "/v1/transfers", token, payment)[1])
    for pod in pods[1:]:
        pod.stop()
    shell("quorate backup verify --cold file://$PWD/bank-backup/bank --keys file:keys")
    shutil.rmtree("bank-0")
    assert Pod(0, founded).process.wait(120) != 0 and not Path("bank-0/data/node/quorate.toml").exists()
    assert not Path("bank-0/data/flags").exists()
    Path("bank-1/data/flags").write_text("--accept-los 0")
    assert Pod(1, founded).process.wait(120) != 0 and Path("bank-1/data/flags.refused").exists()
    print("the pods pay, replace a lost volume, keep a backup, and found no second ledger")


os.umask(0o022)
make_the_network()
check()

"""The objects and notes that the chart renders, without a cluster."""

import json
from pathlib import Path

import yaml

from servers import ROOT, featuregrid, free_address, peer


class Rendering:
    """An example of the chart, in which `values` replace those of the same name."""

    def __init__(self, example, **values):
        self.values = yaml.safe_load((ROOT / f"chart/examples/{example}.yaml").read_text()) | values
        [rendered] = peer("chart", "render", input=json.dumps(self.values))
        self.objects, self.notes = rendered["objects"], rendered["notes"]
        self.template = self.object("StatefulSet")["spec"]["template"]
        self.node = self.template["spec"]["containers"][0]
        self.files = self.object("ConfigMap")["data"]

    def object(self, kind, suffix=""):
        return next(
            it for it in self.objects if (it["kind"], it["metadata"]["name"]) == (kind, f"grid-featuregrid{suffix}")
        )

    def hook(self, suffix):
        """The spec of the pod of a job or of the test."""
        if suffix == "-selftest":
            return self.object("Pod", suffix)["spec"]
        return self.object("Job", suffix)["spec"]["template"]["spec"]

    def mount(self, pod, folder):
        """Returns the pod's containers with `folder` as /etc, where its ConfigMaps are laid out as in Kubernetes."""
        maps = {it["name"]: it["configMap"]["name"] for it in pod["volumes"] if "configMap" in it}
        containers = json.loads(json.dumps(pod["containers"]).replace("/etc", str(folder)))
        for mount in (it for it in containers[0]["volumeMounts"] if it["name"] in maps):
            files = self.object("ConfigMap", maps[mount["name"]].removeprefix("grid-featuregrid"))["data"]
            (data := Path(mount["mountPath"], "..data")).mkdir(parents=True)
            for name, text in files.items():
                (data / name).write_text(text.replace("/etc", str(folder)))
                (data.parent / name).symlink_to(f"..data/{name}")
        return containers

    def probe_schemes(self):
        return {self.node[f"{probe}Probe"]["httpGet"]["scheme"] for probe in ("startup", "liveness", "readiness")}

    def protocols(self):
        return {port["name"]: port["appProtocol"] for port in self.object("Service")["spec"]["ports"]}

    def preflight(self, folder):
        """The errors of the job's commands, with `folder` as /etc, and without Secrets and nodes."""
        errors = ""
        for container in self.mount(self.hook("-preflight"), folder):
            env = {it["name"]: it["value"] for it in container.get("env", []) if "value" in it}
            env |= {"FEATUREGRID_PREFLIGHT": free_address(), "FEATUREGRID_GOSSIP__ADVERTISE": "127.0.0.1"}
            done = featuregrid(*container["args"], env=env, check=False)
            errors += f"exit {done.returncode}: {done.stderr}" if done.returncode else ""
        return errors

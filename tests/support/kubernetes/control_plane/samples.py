"""Creates the objects of `cluster.yaml` and `namespace.yaml`, and those that can't be written down in advance."""

from __future__ import annotations

import base64
from pathlib import Path
from string import Template

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from support.kubernetes.control_plane.plane import ControlPlane
from support.waiting import wait_until

FILES = Path(__file__).parent


def fill(plane: ControlPlane) -> None:
    """Creates the objects without a namespace, and the namespace `shop` with the helm release `banner`."""
    plane.kubectl("create", "--filename", FILES / "cluster.yaml")
    plane.kubectl("wait", "customresourcedefinitions", "--all", "--for=condition=Established")
    request_certificate(plane)
    fill_namespace(plane, "shop")
    installed = plane.run("helm", "install", "banner", FILES / "chart", "--namespace=shop", "--set=text=Sale")
    assert installed.returncode == 0, installed.stderr


def fill_namespace(plane: ControlPlane, name: str) -> None:
    """Creates a namespace with the objects of `namespace.yaml`, and waits for its controllers."""
    plane.create_namespace(name)
    text = Template((FILES / "namespace.yaml").read_text(encoding="utf-8")).substitute(namespace=name)
    plane.kubectl("apply", f"--namespace={name}", "--filename=-", stdin=text)
    run_operator(plane, name)
    for workload in ("deployment/web", "statefulset/db", "daemonset/logs"):
        plane.wait_for_rollout(name, workload)
    core, jobs = f"/api/v1/namespaces/{name}", f"/apis/batch/v1/namespaces/{name}/jobs"
    wait_until(lambda: "completionTime" in plane.api.get(f"{jobs}/migrate")["status"])
    wait_until(lambda: plane.api.get(f"{jobs}/import")["status"].get("ready"))
    wait_until(lambda: "data" in plane.api.get(f"{core}/secrets/web-token"))
    for claim in ("uploads", "data-db-0"):
        path = f"{core}/persistentvolumeclaims/{claim}"
        wait_until(lambda path=path: plane.api.get(path)["status"]["phase"] == "Bound")


def run_operator(plane: ControlPlane, namespace: str) -> None:
    """Does what an operator would: it gives the Cache `sessions` a status and a dependent."""
    path = f"/apis/shop.example/v1/namespaces/{namespace}/caches/sessions"
    cache = plane.api.send("PATCH", f"{path}/status", {"status": {"ready": True}})
    owner = {"apiVersion": cache["apiVersion"], "kind": "Cache", "name": "sessions", "uid": cache["metadata"]["uid"]}
    metadata = {"name": "sessions-config", "ownerReferences": [{**owner, "controller": True}]}
    plane.api.send("POST", f"/api/v1/namespaces/{namespace}/configmaps", {"metadata": metadata, "data": {"ttl": "60"}})


def request_certificate(plane: ControlPlane) -> None:
    builder = x509.CertificateSigningRequestBuilder().subject_name(x509.Name.from_rfc4514_string("CN=deployer"))
    request = builder.sign(ec.generate_private_key(ec.SECP256R1()), hashes.SHA256())
    spec = {
        "request": base64.b64encode(request.public_bytes(serialization.Encoding.PEM)).decode(),
        "signerName": "shop.example/deployers",
        "usages": ["client auth"],
    }
    path = "/apis/certificates.k8s.io/v1/certificatesigningrequests"
    # The extra attributes of the user are stored in the request, as the special type `ExtraValue`.
    user = {"Impersonate-User": "deployer", "Impersonate-Group": "system:masters", "Impersonate-Extra-Team": "sales"}
    plane.api.send("POST", path, {"metadata": {"name": "deployer"}, "spec": spec}, **user)

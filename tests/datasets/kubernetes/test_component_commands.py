"""Which container runs a component, and with which arguments."""

import pytest

from k8slab.datasets.kubernetes.kinds.components import _arguments, descheduler_config_map, find_container


@pytest.mark.parametrize(
    ("container", "is_found"),
    [
        ({"image": "example/descheduler:v1"}, True),
        ({"image": "descheduler/sidecar:v1"}, False),
        ({"image": "x", "command": ["/bin/descheduler"]}, True),
        ({"image": "x", "command": ["/bin/other"]}, False),
        ({"image": "x", "command": []}, False),
        ({"image": "x", "command": {"descheduler": 1}}, False),
    ],
)
def test_image_or_command_names_the_program(container, is_found):
    pod = {"spec": {"containers": [container]}}
    for body in (pod, {"spec": {"template": pod}}):
        assert find_container(body, "descheduler") == (container if is_found else None)


@pytest.mark.parametrize(
    "container",
    [
        {"args": ["sh", "--a=1"]},
        {"command": ["/renamed", "sh"], "args": ["--a=1"]},
        {"command": ["init", "--", "/bin/descheduler", "sh", "--a=1"]},
        {"args": ["sh", "--a=$(A)"], "env": [{"name": "A", "value": 1}, {"name": "B", "valueFrom": {}}]},
    ],
)
def test_arguments_follow_the_program(container):
    assert _arguments(container, "descheduler") == ["sh", "--a=1"]


def test_policy_comes_from_the_volume_that_is_mounted_at_its_path():
    mounts = [{"name": name, "mountPath": f"/{name}"} for name in ("pol", "policy")]
    container = {"image": "descheduler", "args": ["--policy-config-file=/policy/p.yaml"], "volumeMounts": mounts}
    volumes = [{"name": name, "configMap": {"name": f"{name}-map"}} for name in ("pol", "policy")]
    assert descheduler_config_map({"spec": {"containers": [container], "volumes": volumes}}) == "default/policy-map"

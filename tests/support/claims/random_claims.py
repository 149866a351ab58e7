"""Random pods with volumes and resource claims."""

import random

import k8slab
from k8slab.domain.cluster.pod_spec import HOSTNAME, ZONE
from tests.support.claims import builders as make

_BETA_ZONE, _REGION = "failure-domain.beta.kubernetes.io/zone", "topology.kubernetes.io/region"
_NODES = [
    make.node("n0", "a", **{_REGION: "east"}),
    make.node("n1", "a"),
    make.node("n2", "b", **{_BETA_ZONE: "b", _REGION: "west"}),
    make.node("n3", "c", **{_REGION: "east"}),
    make.node("n4", None, **{_BETA_ZONE: "a"}),
    make.node("n5", None),
]
_NAMES = [node["metadata"]["name"] for node in _NODES]
_MODES = ["ReadWriteOnce", "ReadWriteMany", "ReadOnlyMany"]
_SIZES = ["5Gi", "10Gi", "20Gi"]
_EXPRESSIONS = [
    'ATTRIBUTES.model == "large"',
    'ATTRIBUTES.model != "large" && ATTRIBUTES.cores >= 20',
    'ATTRIBUTES.model in ["small", "medium"] || !ATTRIBUTES.ecc',
    "!(ATTRIBUTES.cores < 30) || ATTRIBUTES.ecc == true",
    '"numa" in ATTRIBUTES && ATTRIBUTES.numa == 0',
    'has(ATTRIBUTES.numa) && !has(device.attributes["other.example.com"].numa)',
    'ATTRIBUTES.firmware.isLessThan(semver("1.10.0"))',
    'ATTRIBUTES.firmware.compareTo(semver("1.10.0")) >= 0 && ATTRIBUTES.firmware.major() < 2',
    'ATTRIBUTES.firmware == semver("2.0.1")',
    'CAPACITY.memory.isGreaterThan(quantity("16Gi"))',
    'CAPACITY.memory == quantity("16384Mi")',
    'CAPACITY.memory.compareTo(quantity("40G")) < 0',
    'cel.bind(gpu, ATTRIBUTES, gpu.ecc ? gpu.cores > 10 : gpu.model.startsWith("l"))',
    'ATTRIBUTES.model.upperAscii().matches("^(SM|ME)") && ["x", "numa"].exists(key, key in ATTRIBUTES)',
]


def random_objects(seed, count):
    """Return nodes, `count` pending pods, and for each its own drivers, classes, claims and running pods."""
    rng = random.Random(seed)
    cases = [_Case(rng, f"case{number}") for number in range(count)]
    limits = [make.csi_node(name, {c.driver: c.limits[name] for c in cases if name in c.limits}) for name in _NAMES]
    return [*_NODES, *limits, *(item for case in cases for item in case.objects)]


def competing_pods(seed):
    """Return a cluster and pods that compete for volumes, slots, devices and CPU."""
    rng = random.Random(seed)
    names = [f"n{number}" for number in range(8)]
    objects = [make.storage_class(), make.local_class(), make.device_class(), make.claim_template("one")]
    objects += [make.resource_claim("shared"), *make.bound_claim("once", mode="ReadWriteOncePod")]
    objects += [make.volume_claim(f"data{number}") for number in range(4)]
    for name in names:
        objects += [make.node(name, rng.choice("ab")), make.csi_node(name, {make.DISK: rng.randint(1, 3)})]
        objects += [make.resource_slice(name, rng.randint(0, 2), on=name), make.volume(name, "local", host=name)]
    for number in range(70):
        volumes = [["once"], [f"data{rng.randrange(4)}"], [make.ephemeral()], [make.ephemeral("local")]]
        kinds = [{}, {}, {}, {"templates": ["one"]}, {"claims": ["shared"]}, *({"volumes": item} for item in volumes)]
        scheduler = rng.choice(["default-scheduler", "other"])
        settings = {"cpu": str(rng.randint(1, 2)), "priority": rng.randint(0, 2), "schedulerName": scheduler}
        spread = {"maxSkew": 2, "topologyKey": make.ZONE, "whenUnsatisfiable": "DoNotSchedule"}
        settings["topologySpreadConstraints"] = [spread | {"labelSelector": {"matchLabels": {"app": "x"}}}] * (
            number % 2
        )
        pod = make.pod(f"p{number}", **rng.choice(kinds), **settings)
        pod["metadata"]["labels"] = {"app": rng.choice("xy")}
        objects.append(pod)
    return k8slab.read_inputs(objects, schedulers=["default-scheduler", "other"])


class _Case:
    def __init__(self, rng, name):
        self.rng, self.name, self.driver = rng, name, f"{name}.example.com"
        self.objects, self.limits, self.volumes, self.claims = [], {}, [], []
        self._count = 0
        if rng.random() < 0.45:
            self._devices()
        else:
            kinds = [self._bound, self._static, self._provisioned, self._attach_limits, self._exclusive, self._unusable]
            for add in dict.fromkeys(rng.choices(kinds, [3, 4, 4, 3, 1, 1], k=2)):
                add()
        self.objects.append(make.pod(name, self.volumes, claims=self.claims))

    def _new_name(self):
        self._count += 1
        return f"{self.name}-{self._count}"

    def _maybe(self, probability, **fields):
        return fields if self.rng.random() < probability else {}

    def _bound_claim(self, **fields):
        name = self._new_name()
        self.objects += make.bound_claim(name, self.name, **{"driver": self.driver, **fields})
        return name

    def _class(self, **fields):
        name = self._new_name()
        self.objects.append(make.storage_class(name, **{"provisioner": self.driver, **fields}))
        return name

    def _bound(self):
        rng = self.rng
        labels = [{ZONE: "a"}, {ZONE: "a__c"}, {_BETA_ZONE: "b__a"}, {_REGION: "east"}, {_BETA_ZONE: "a", ZONE: "a"}]
        by_name = {"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["n1"]}]}
        options = [
            {"zone": rng.choice("abc")},
            {"host": rng.choice(_NAMES)},
            {"nodeAffinity": {"required": {"nodeSelectorTerms": [by_name]}}},
            *({"labels": item} for item in labels),
        ]
        self.volumes += [self._bound_claim(**fields) for fields in rng.sample(options, rng.randint(1, 2))]

    def _static(self):
        rng = self.rng
        class_name = self._class(**self._maybe(0.7, provisioner="kubernetes.io/no-provisioner"), zones=["a"])
        names = [self._new_name() for _ in range(rng.randint(1, 2))]
        for name in names:
            fields = self._maybe(0.2, selector={"matchLabels": {"tier": "fast"}}) | self._maybe(0.1, volumeMode="Block")
            self.objects.append(make.volume_claim(name, class_name, rng.choice(_SIZES), **fields))
        for _ in range(rng.randint(4, 14)):
            reference = {"namespace": "default", "name": rng.choice([*names, "other"])}
            fields = {
                **rng.choice([{"host": rng.choice(_NAMES)}] * 5 + [{"zone": rng.choice("abc")}]),
                **self._maybe(0.4, labels={"tier": "fast"}),
                **self._maybe(0.1, volumeMode="Block"),
                **self._maybe(0.2, accessModes=rng.sample(_MODES, 2)),
                **self._maybe(0.05, claimRef=reference),
            }
            self.objects.append(make.volume(self._new_name(), class_name, rng.choice(_SIZES), **fields))
        self.volumes += names

    def _provisioned(self):
        rng = self.rng
        class_name = self._class(zones=rng.sample("abc", rng.randint(0, 2)))
        if rng.random() < 0.7:
            self.objects.append(make.capacity_driver(self.driver, rng.random() < 0.8))
        for _ in range(rng.randint(0, 5)):
            labels = rng.choice([{ZONE: rng.choice("abc")}, {HOSTNAME: rng.choice(_NAMES)}] * 3 + [{}, None])
            sizes = self._maybe(0.8, capacity=rng.choice(_SIZES)) | self._maybe(0.4, maximumVolumeSize="10Gi")
            self.objects.append(make.capacity(self._new_name(), class_name, labels, **sizes))
        for _ in range(rng.randint(1, 2)):
            selected = self._maybe(0.15, **{"volume.kubernetes.io/selected-node": rng.choice(_NAMES)})
            self.volumes.append(self._new_name())
            self.objects.append(make.volume_claim(self.volumes[-1], class_name, rng.choice(_SIZES), selected))

    def _attach_limits(self):
        rng = self.rng
        self.limits = {name: rng.choice([None, 0, 1, 2, 2, 3]) for name in rng.sample(_NAMES, 5)}
        names = [self._bound_claim(mode="ReadWriteMany", **self._maybe(0.2, driver=make.DISK)) for _ in range(4)]
        self.objects.append(make.volume_claim(unbound := self._new_name(), self._class()))
        for node in rng.sample(_NAMES, 4):
            self.objects.append(make.pod(self._new_name(), rng.sample([*names, unbound], rng.randint(1, 2)), on=node))
        self.objects += [make.attachment(rng.choice(names), node, self.driver) for node in rng.sample(_NAMES, 3)]
        self.volumes += rng.sample([*names, unbound], rng.randint(1, 2))

    def _exclusive(self):
        rng = self.rng
        disk = {"iscsi": {"targetPortal": "127.0.0.1", "iqn": f"iqn.2026-01.com.example:{self.name}", "lun": 0}}
        shared = disk if rng.random() < 0.4 else self._bound_claim(mode="ReadWriteOncePod")
        if rng.random() < 0.7:
            holder = make.pod(self._new_name(), [shared], on=rng.choice(_NAMES))
            self.objects.append(holder | {"status": {"phase": rng.choice(["Pending", "Running", "Succeeded"])}})
        self.volumes.append(shared)

    def _unusable(self):
        name, completed = self._new_name(), {"pv.kubernetes.io/bind-completed": "yes"}
        absent_volume = make.volume_claim(name, self.name, annotations=completed, volumeName="absent")
        options = [
            [],
            [make.volume_claim(name, self._class(mode="Immediate"))],
            [make.volume_claim(name, "")],
            [make.volume_claim(name, "absent")],
            [make.volume_claim(name, self._class(), volumeName="absent") | {"status": {"phase": "Pending"}}],
            [absent_volume],
            [absent_volume | {"status": {"phase": "Lost"}}],
        ]
        self.objects += self.rng.choice(options)
        self.volumes.append(name)

    def _devices(self):
        rng = self.rng
        self.objects.append(make.device_class(self.name, self.driver))
        for node in rng.sample(_NAMES, 5):
            pool = f"{self.name}-{node}"
            self._slice(rng.randint(1, 5), on=node, pool=pool, generation=2)
            if rng.random() < 0.15:
                self._slice(3, pool=pool, **rng.choice([{"on": node}, {"on": node, "generation": 3}, {"zone": "c"}]))
            if rng.random() < 0.3:
                name = self._new_name()
                self.objects.append(make.allocated_claim(name, pool, ["gpu-0"], node, name, self.driver, self.name))
                self.claims += [name] * (rng.random() < 0.15)
        if rng.random() < 0.3:
            self._slice(2, **self._maybe(0.7, zone=rng.choice("abc")))
        for _ in range(rng.choice([1, 1, 2])):
            match = {"matchAttribute": f"{self.driver}/numa", **self._maybe(0.3, requests=["r0"])}
            constraints = [match] * (rng.random() < 0.3)
            # kube-scheduler 1.34.3 fails on "All" with a violated constraint, and misapplies it within firstAvailable.
            counts = [1, 1, 1, 2, 2] + ["All"] * (not constraints)
            requests = [[self._request([1, 2]), self._request([1])] if rng.random() < 0.2 else self._request(counts)]
            requests += [self._request(counts)] * (rng.random() < 0.4)
            self.claims.append(self._new_name())
            self.objects.append(make.resource_claim(self.claims[-1], *requests, constraints=constraints))

    def _slice(self, count, **fields):
        rng = self.rng
        devices = [
            make.device(
                f"gpu-{number}",
                rng.choice(["16Gi", "40Gi"]),
                model=rng.choice(["small", "medium", "large"]),
                cores=rng.choice([10, 20, 40]),
                ecc=rng.random() < 0.5,
                firmware=rng.choice(["1.9.0", "1.10.0-rc.1", "1.10.0", "2.0.1"]),
                **self._maybe(0.8, numa=rng.randint(0, 1)),
            )
            for number in range(count)
        ]
        self.objects.append(make.resource_slice(self._new_name(), devices, driver=self.driver, **fields))

    def _request(self, counts):
        rng = self.rng
        expression = rng.choice(_EXPRESSIONS).replace("ATTRIBUTES", f'device.attributes["{self.driver}"]')
        expressions = [expression.replace("CAPACITY", f'device.capacity["{self.driver}"]')] * (rng.random() < 0.6)
        class_name = self.name if rng.random() < 0.98 else "absent"
        return make.request(rng.choice(counts), *expressions, class_name=class_name)

kind: List
items:
- {kind: Node, metadata: {name: a}, status: {allocatable: {cpu: 4, memory: 8Gi, pods: 110}}}
- {kind: PersistentVolumeClaim, metadata: {name: data}, spec: {}}
- kind: Pod
  metadata: {name: running}
  spec: {nodeName: a, containers: [{name: c}], volumes: [{name: v, persistentVolumeClaim: {claimName: data}}]}
- kind: Pod
  metadata: {name: pending}
  spec: {containers: [{name: c}], volumes: [{name: v, persistentVolumeClaim: {claimName: data}}]}

# The rights of the example `controller`. Give its pods `serviceAccountName: key-counter`.
#   kubectl apply -n NAMESPACE -f controller.yaml
apiVersion: v1
kind: ServiceAccount
metadata:
  name: key-counter
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: key-counter
rules:
# Candidates and messages are Leases too, so the election needs `delete`, and no `resourceNames`.
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  verbs: [get, list, watch, create, update, delete]
- apiGroups: [""]
  resources: [configmaps]
  verbs: [list, watch, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: key-counter
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: key-counter
subjects:
- kind: ServiceAccount
  name: key-counter

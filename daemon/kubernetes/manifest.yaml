# What nodenet needs in Kubernetes. Apply it once, and then run `nodectl kubernetes setup` on each node.
# Each kubelet may fetch the token of this account, so it reads no other Secret.
apiVersion: v1
kind: ServiceAccount
metadata: {name: nodenet, namespace: kube-system}
automountServiceAccountToken: false
---
apiVersion: v1
kind: Secret
type: kubernetes.io/service-account-token
metadata:
  name: nodenet
  namespace: kube-system
  annotations: {kubernetes.io/service-account.name: nodenet}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: nodenet}
rules:
- apiGroups: [""]
  resources: [pods, services, namespaces]
  verbs: [list, watch]
- apiGroups: [""]
  resources: [namespaces] # its UID identifies the cluster
  resourceNames: [kube-system]
  verbs: [get]
- apiGroups: [discovery.k8s.io]
  resources: [endpointslices]
  verbs: [list, watch]
- apiGroups: [networking.k8s.io]
  resources: [networkpolicies, ingresses, ingressclasses, servicecidrs]
  verbs: [list, watch]
- apiGroups: [""]
  resources: [services/status]
  verbs: [patch]
- apiGroups: [networking.k8s.io]
  resources: [ingresses/status]
  verbs: [patch]
- apiGroups: [""]
  resources: [events]
  verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: nodenet}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: nodenet}
subjects:
- {kind: ServiceAccount, name: nodenet, namespace: kube-system}
- {kind: ServiceAccount, name: nodenet-secrets, namespace: kube-system}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: nodenet, namespace: kube-system}
rules:
- apiGroups: [""]
  resources: [configmaps]
  resourceNames: [nodenet]
  verbs: [list, watch]
- apiGroups: [""]
  resources: [configmaps] # for `kubernetes setup --dry-run`
  resourceNames: [coredns]
  verbs: [get]
- apiGroups: [""]
  resources: [secrets]
  resourceNames: [nodenet]
  verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: nodenet, namespace: kube-system}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: nodenet}
subjects:
- {kind: ServiceAccount, name: nodenet, namespace: kube-system}
- {kind: ServiceAccount, name: nodenet-secrets, namespace: kube-system}
# The set-up fetches the token with the kubelet's credentials. Without this line, it needs --kubeconfig.
- {kind: Group, name: "system:nodes", apiGroup: rbac.authorization.k8s.io}
---
# This account also reads the certificates of Ingresses. Only an administrator can fetch its token.
apiVersion: v1
kind: ServiceAccount
metadata: {name: nodenet-secrets, namespace: kube-system}
automountServiceAccountToken: false
---
apiVersion: v1
kind: Secret
type: kubernetes.io/service-account-token
metadata:
  name: nodenet-secrets
  namespace: kube-system
  annotations: {kubernetes.io/service-account.name: nodenet-secrets}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: nodenet-secrets}
rules:
- apiGroups: [""]
  resources: [secrets] # nodenet lists only those for TLS, but RBAC cannot restrict the type
  verbs: [list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: nodenet-secrets}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: nodenet-secrets}
subjects:
- {kind: ServiceAccount, name: nodenet-secrets, namespace: kube-system}
---
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata: {name: nodenet}
spec: {controller: nodenet.io/ingress}

{{- if .Values.rbac.create }}
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ include "tidemill.fullname" . }}-election
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "tidemill.labels" . | nindent 4 }}
rules:
  # Kubernetes cannot restrict create to a name.
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [{{ include "tidemill.fullname" . | quote }}]
    verbs: [get, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ include "tidemill.fullname" . }}-election
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "tidemill.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ include "tidemill.fullname" . }}-election
subjects:
  - kind: ServiceAccount
    name: {{ include "tidemill.serviceAccountName" . }}
    namespace: {{ .Release.Namespace }}
{{- end }}

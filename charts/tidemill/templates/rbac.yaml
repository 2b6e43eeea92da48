{{- if .Values.rbac.create }}
{{- if .Values.watchNamespaces }}
{{- range .Values.watchNamespaces }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ include "tidemill.fullname" $ }}
  namespace: {{ . }}
  labels:
    {{- include "tidemill.labels" $ | nindent 4 }}
rules:
  {{- include "tidemill.rules" $ | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ include "tidemill.fullname" $ }}
  namespace: {{ . }}
  labels:
    {{- include "tidemill.labels" $ | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ include "tidemill.fullname" $ }}
subjects:
  - kind: ServiceAccount
    name: {{ include "tidemill.serviceAccountName" $ }}
    namespace: {{ $.Release.Namespace }}
{{- end }}
{{- else }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "tidemill.fullname" . }}
  labels:
    {{- include "tidemill.labels" . | nindent 4 }}
rules:
  {{- include "tidemill.rules" . | nindent 2 }}
  # The condition ZoneRedundant needs the zone label.
  - apiGroups: [""]
    resources: [nodes]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ include "tidemill.fullname" . }}
  labels:
    {{- include "tidemill.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {{ include "tidemill.fullname" . }}
subjects:
  - kind: ServiceAccount
    name: {{ include "tidemill.serviceAccountName" . }}
    namespace: {{ .Release.Namespace }}
{{- end }}
{{- if .Values.rbac.aggregate }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "tidemill.fullname" . }}-view
  labels:
    {{- include "tidemill.labels" . | nindent 4 }}
    rbac.authorization.k8s.io/aggregate-to-view: "true"
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
  - apiGroups: [tidemill.dev]
    resources: [mqttclusters, mqttusers]
    verbs: [get, list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "tidemill.fullname" . }}-edit
  labels:
    {{- include "tidemill.labels" . | nindent 4 }}
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
  - apiGroups: [tidemill.dev]
    resources: [mqttclusters, mqttclusters/scale, mqttusers]
    verbs: [create, update, patch, delete]
{{- end }}
{{- end }}

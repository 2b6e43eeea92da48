apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "tidemill.fullname" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "tidemill.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicas }}
  # The operator of 0.1.0 has no leader election, so its pod must stop before another one starts.
  # Brokers keep serving clients while the operator is unavailable.
  strategy:
    type: Recreate
  selector:
    matchLabels:
      {{- include "tidemill.selectorLabels" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "tidemill.selectorLabels" . | nindent 8 }}
        {{- with .Values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- with .Values.podAnnotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      serviceAccountName: {{ include "tidemill.serviceAccountName" . }}
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      securityContext:
        runAsNonRoot: true
        {{- /* OpenShift assigns each pod a user ID and rejects pods that request one. */}}
        {{- if not (.Capabilities.APIVersions.Has "security.openshift.io/v1") }}
        runAsUser: 65532
        runAsGroup: 65532
        {{- end }}
        seccompProfile:
          type: RuntimeDefault
      {{- if gt (int .Values.replicas) 1 }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              {{- include "tidemill.selectorLabels" . | nindent 14 }}
      {{- end }}
      containers:
        - name: operator
          image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - run
            - --admin
            - 0.0.0.0:8080
            - --leader-election-lease
            - {{ include "tidemill.fullname" . }}
            - --broker-image
            - {{ .Values.brokerImage | default (printf "localhost/tidemill-broker:%s" .Chart.AppVersion) | quote }}
            {{- with .Values.operatorClass }}
            - --class
            - {{ . | quote }}
            {{- end }}
            {{- range .Values.watchNamespaces }}
            - --watch-namespace
            - {{ . | quote }}
            {{- end }}
            {{- range .Values.awsIdentityFor }}
            - --aws-identity-for
            - {{ printf "%s=%s" .namespace .bootstrapServers | quote }}
            {{- end }}
            {{- range .Values.extraVolumeTypes }}
            - --extra-volume-type
            - {{ . | quote }}
            {{- end }}
          env:
            - name: TIDEMILL_LOG
              value: {{ .Values.logLevel | quote }}
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
          ports:
            - name: admin
              containerPort: 8080
          livenessProbe:
            httpGet:
              path: /healthz
              port: admin
            periodSeconds: 10
            timeoutSeconds: 3
          readinessProbe:
            httpGet:
              path: /readyz
              port: admin
            periodSeconds: 5
            timeoutSeconds: 3
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          {{- with .Values.resources }}
          resources:
            {{- toYaml . | nindent 12 }}
          {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.affinity }}
      affinity:
        {{- toYaml . | nindent 8 }}
      {{- end }}

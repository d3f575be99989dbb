{{/* balsa.toml: that of k8s/base, with the release's name, members, `config` and modules. */}}
{{- define "balsa.toml" }}
  {{- $toml := .Files.Get "files/balsa.toml" | fromToml }}
  {{- $_ := set $toml.cluster "replicas" (.Values.members | default .Values.replicas | int) }}
  {{- if gt $toml.cluster.replicas (int .Values.replicas) }}
    {{- fail (cat "members is" .Values.members "but replicas is only" .Values.replicas) }}
  {{- end }}
  {{- $name := include "balsa.name" . }}
  {{- $_ = set $toml.cluster "name" $name }}
  {{- if .Values.ipv6 }}
    {{- range $key, $address := pick $toml.node "client_addr" "peer_addr" "http_addr" }}
      {{- $_ = set $toml.node $key (replace "0.0.0.0" "[::]" $address) }}
    {{- end }}
  {{- end }}

  {{- $config := .Values.config | default "" | fromToml }}
  {{- with $config.Error }}
    {{- fail (cat "config is not valid TOML (pass a file with --set-file):" .) }}
  {{- end }}
  {{- include "balsa.checkConfig" (dict "config" $config "toml" $toml) }}
  {{- $toml = mergeOverwrite $toml (omit $config "module") }}
  {{- range $key, $value := dict "url" (.Values.archive).url "encrypt_to" (.Values.archive).encryptTo }}
    {{- if $value }}
      {{- $toml = mergeOverwrite $toml (dict "archive" (dict $key $value)) }}
    {{- end }}
  {{- end }}
  {{- if and $toml.archive (not ($toml.archive).url) }}
    {{- fail "archive.url is missing" }}
  {{- end }}
  {{- if toJson $toml.archive | upper | contains "AGE-SECRET-KEY-" }}
    {{- fail "archive.encryptTo has a private key; `age-keygen -y FILE` prints the public one" }}
  {{- end }}
  {{- if eq $name "balsa" }}
    {{- $_ = unset $toml.cluster "name" }}
  {{- end }}
  {{- range $key, $mode := pick $toml.tls "clients" "peers" }}
    {{- if not (list "off" "optional" "required" | has $mode) }}
      {{- fail (printf `config: tls.%s must be "off", "optional" or "required"` $key) }}
    {{- end }}
  {{- end }}

  {{- /* A [[module]] in `config` has options, or names a URL or a file on another volume. */}}
  {{- $modules := include "balsa.modules" . | fromJson }}
  {{- $sections := list }}
  {{- range $config.module }}
    {{- $module := required "config: a [[module]] has no name" .name | toString | get $modules }}
    {{- if or .url (toString .path | isAbs) }}
      {{- if get ($.Values.modules | default dict) .name }}
        {{- fail (printf "config: the module %s has both %s and modules.%[1]s" .name (.path | default "url")) }}
      {{- end }}
    {{- else if $module }}
      {{- $_ = set . "path" $module.path }}
    {{- else }}
      {{- fail (printf "config: modules.%s is missing, or has two [[module]] sections" .name) }}
    {{- end }}
    {{- $_ = unset $modules .name }}
    {{- $sections = append $sections . }}
  {{- end }}
  {{- range $name, $module := $modules }}
    {{- $sections = append $sections (dict "name" $name "path" $module.path) }}
  {{- end }}
  {{- if not $sections }}
    {{- fail "there is no module; set modules.NAME, or kvstore.enabled" }}
  {{- end }}
  {{- set $toml "module" $sections | toToml }}
{{- end }}

{{/* Refuses settings that would not fit the pods. */}}
{{- define "balsa.checkConfig" }}
  {{- range $key, $value := pick .config "node" "cluster" "tls" "storage" "log" "archive" }}
    {{- if not (kindIs "map" $value) }}
      {{- fail (printf "config: %s must be a section, [%[1]s]" $key) }}
    {{- end }}
  {{- end }}
  {{- if not (.config.module | default list | kindIs "slice") }}
    {{- fail "config: module must be a list of sections, [[module]]" }}
  {{- end }}
  {{- if not (.config.target | default list | kindIs "slice") }}
    {{- fail "config: target must be a list of sections, [[target]]" }}
  {{- end }}
  {{- $values := dict "cluster.replicas" "replicas" "cluster.name" "fullnameOverride"
    "tls.dir" "tls.secretName" "cluster.node_name" "" "node.name" "" "node.data_dir" ""
    "node.client_addr" "" "node.peer_addr" "" "node.http_addr" ""
    "node.advertise_client_addr" "" "node.advertise_peer_addr" "" }}
  {{- range $key, $value := $values }}
    {{- $path := splitList "." $key }}
    {{- $own := dig (first $path) (last $path) nil $.toml }}
    {{- if ne (dig (first $path) (last $path) $own $.config | toJson) (toJson $own) }}
      {{- fail (print "config: the chart sets " $key "; remove it"
        (and $value (print ", and use the value " $value))) }}
    {{- end }}
  {{- end }}
{{- end }}

{{/*
The modules as JSON: {NAME: {"path": ..., "base64": ..., "map": ...}}. `map` is 0 for the ConfigMap
of balsa.toml, and otherwise the number of one in modules.d.
*/}}
{{- define "balsa.modules" }}
  {{- $modules := dict }}
  {{- if .Values.kvstore.enabled }}
    {{- $base64 := .Files.Get "files/kvstore.wasm" | b64enc }}
    {{- $_ := set $modules "kvstore-wasm" (dict "path" "kvstore.wasm" "base64" $base64) }}
  {{- end }}
  {{- $size := .Values.config | default "" | len }}
  {{- range .Values.files }}
    {{- $size = add $size (len .) }}
  {{- end }}
  {{- $used := $size }}

  {{- range $name, $text := .Values.modules }}
    {{- if not $text }}{{ continue }}{{ end }}
    {{- $bytes := regexReplaceAll "[\\s\ufeff]" $text "" | b64dec }}
    {{- /* A file of pzstd begins with a skippable frame. */}}
    {{- $isCompressed := or (hasPrefix "\x28\xb5\x2f\xfd" $bytes) (regexMatch "^[P-_][*]M\x18" $bytes) }}
    {{- /* Helm stores values as JSON. A binary one would install, and be damaged in an upgrade. */}}
    {{- if not (or $isCompressed (hasPrefix "\x00asm" $bytes)) }}
      {{- fail (print "modules." $name " is not a .wasm or .wasm.zst in base64; run `base64 <FILE >"
        $name ".b64`, and pass `--set-file modules." $name "=" $name ".b64`") }}
    {{- end }}
    {{- /* With the prefix, a module named `kvstore` has another file than `kvstore-wasm`. */}}
    {{- $path := print "module-" $name (ternary ".wasm.zst" ".wasm" $isCompressed) }}
    {{- $_ := set $modules $name (dict "path" $path "base64" (b64enc $bytes)) }}
    {{- $size = add $size (len $bytes) }}
  {{- end }}

  {{- /*
  Helm's Secret holds 768 KiB after gzip. It has each file twice, in the values and in the manifest,
  and the chart with the key/value store takes about 180 KiB.
  */}}
  {{- if gt $size (mul 280 1024) }}
    {{- fail (cat "modules, config and files have" (div (add $size 1023) 1024) "KiB, but a release"
      "holds 280 KiB; compress modules with `zstd -19`, or see"
      "docs/operating/kubernetes.md#large-modules") }}
  {{- end }}

  {{- /* A client-side apply copies each ConfigMap into an annotation of 256 KiB. */}}
  {{- $map := 0 }}
  {{- range $name := prepend (keys $modules | sortAlpha) "kvstore-wasm" | uniq }}
    {{- with get $modules $name }}
      {{- $used = add $used (len .base64) }}
      {{- if gt $used (mul 240 1024) }}
        {{- $map = add1 $map }}
        {{- $used = len .base64 }}
      {{- end }}
      {{- $_ := set . "map" $map }}
      {{- if $map }}
        {{- $_ = set . "path" (print "modules.d/" .path) }}
      {{- end }}
    {{- end }}
  {{- end }}
  {{- toJson $modules }}
{{- end }}

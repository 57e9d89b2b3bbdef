{{/* What the listener takes of its volume and its node. A volume of 20Gi gets a journal of 8 GiB, and the notes suggest
a warehouse of 10 GiB. */}}

{{/* A quantity of Kubernetes ("1.5Gi", "250m") or a size of metlog ("64MiB") as a number. 0 for anything else. */}}
{{- define "metlog.number" -}}
{{- $text := toString . | nospace | replace "_" "" | trimSuffix "B" -}}
{{- $unit := regexFind "[A-Za-z]*$" $text -}}
{{- $factors := dict "" 1 "m" 0.001 "k" 1e3 "K" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "P" 1e15 "Ki" 0x1p10 "Mi" 0x1p20 "Gi" 0x1p30 "Ti" 0x1p40 "Pi" 0x1p50 -}}
{{- mulf (trimSuffix $unit $text) (get $factors $unit) -}}
{{- end -}}

{{/* The same in whole MiB, rounded up. */}}
{{- define "metlog.mebibytes" -}}
{{- divf (include "metlog.number" .) 0x1p20 | ceil | int -}}
{{- end -}}

{{/* A number of MiB as a size of metlog. */}}
{{- define "metlog.size" -}}
{{- if mod . 1024 }}{{ . }}MiB{{ else }}{{ div . 1024 }}GiB{{ end -}}
{{- end -}}

{{/* The MiB of the claim that has the listener's data directory, or nothing if there is none. */}}
{{- define "metlog.volume" -}}
{{- with .Values.listener -}}
{{- if and (ne .kind "DaemonSet") (.persistence).enabled (hasPrefix "/var/lib/metlog" (.config.data | default "/var/lib/metlog")) -}}
{{- include "metlog.mebibytes" .persistence.size -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* Not empty if the warehouse is on the listener's own volume. */}}
{{- define "metlog.hasLocalWarehouse" -}}
{{- $url := .Values.listener.config.sink | default dict | dig "parquet" dict | default dict | dig "url" "" -}}
{{- if and (not (include "metlog.forwards" .)) (or (not $url) (hasPrefix "file:///var/lib/metlog/" $url)) }}true{{ end -}}
{{- end -}}

{{/* Lowers the journal's budget of 8 GiB in "config" to fit the volume, unless the values have a budget. Also takes "root". */}}
{{- define "metlog.fitJournal" -}}
{{- $volume := include "metlog.volume" .root | int -}}
{{- if and $volume (not (.config.journal).budget) -}}
  {{- /* Windows that wait for Graphite may take a quarter of the budget on top. */ -}}
  {{- $percent := ternary 70 40 (empty (include "metlog.hasLocalWarehouse" .root)) -}}
  {{- $budget := div (mul $volume $percent) 100 | min 8192 | max 2 -}}
  {{- /* metlog refuses a budget of less than two segments, each of which has up to 64 MiB by default. */ -}}
  {{- $sink := ternary "parquet" "forward" (empty (include "metlog.forwards" .root)) -}}
  {{- $segment := (get (.config.sink | default dict) $sink | default dict).roll_bytes -}}
  {{- if $segment -}}
    {{- /* A size that comes from a variable may be as large as 1 GiB. */ -}}
    {{- $budget = include "metlog.mebibytes" $segment | int | default 1024 | mul 2 | max $budget -}}
  {{- else if lt $budget 128 -}}
    {{- $_ := mergeOverwrite .config (dict "sink" (dict $sink (dict "roll_bytes" (include "metlog.size" (div $budget 2 | min 16))))) -}}
  {{- end -}}
  {{- $_ := mergeOverwrite .config (dict "journal" (dict "budget" (include "metlog.size" $budget))) -}}
{{- end -}}
{{- end -}}

{{/* What the notes say about the listener's volume. */}}
{{- define "metlog.volumeNotes" -}}
{{- $config := include "metlog.listener.config" . | fromJson -}}
{{- $volume := include "metlog.volume" . | int -}}
{{- $journal := include "metlog.mebibytes" ($config.journal).budget | int -}}
{{- if (($config.sink).graphite).address }}{{ $journal = div (mul $journal 5) 4 }}{{ end -}}
{{- $isLocal := include "metlog.hasLocalWarehouse" . -}}
{{- $cap := and $isLocal ($config.warehouse).max_bytes -}}
{{- /* A tenth is for what the cap does not count. Three quarters at most keep the disk below the warning of `status`. */ -}}
{{- $room := sub (div (mul $volume 9) 10) $journal | min (div (mul $volume 3) 4) -}}
{{- if gt $room 10240 }}{{ $room = sub $room (mod $room 1024) }}{{ end -}}
{{- if and $volume (or (le $room 0) (gt (add $journal (include "metlog.mebibytes" $cap)) $volume)) }}

WARNING: the volume of {{ include "metlog.size" $volume }} can fill, and messages are then dropped. Raise listener.persistence.size, or lower
listener.config.journal.budget{{ if $isLocal }} and listener.config.warehouse.max_bytes{{ end }}.
{{- else if and $isLocal (not $cap) }}

The warehouse has no size cap, and messages are dropped once its volume is full. `metlog status` warns before that.
To delete the oldest rows instead, set listener.config.warehouse.max_bytes
{{- if $volume }}={{ include "metlog.size" $room }}, which suits a volume of {{ include "metlog.size" $volume }}{{ end }}.
{{- end -}}
{{- end -}}

{{/* The "resources" of a container, with each request of "auto" replaced. Also takes "isAgent". */}}
{{- define "metlog.resources" -}}
{{- $resources := deepCopy (.resources | default dict) -}}
{{- range $name, $request := ternary (dict "cpu" "50m" "memory" "128Mi") (dict "cpu" "250m" "memory" "1Gi") .isAgent -}}
  {{- if eq (get ($resources.requests | default dict) $name | toString) "auto" -}}
    {{- /* Kubernetes refuses a request above the limit. */ -}}
    {{- $limit := get ($resources.limits | default dict) $name | default $request -}}
    {{- $fits := le (include "metlog.number" $request | float64) (include "metlog.number" $limit | float64) -}}
    {{- $_ := set $resources.requests $name (ternary $request $limit $fits) -}}
  {{- end -}}
{{- end -}}
{{- toJson $resources -}}
{{- end -}}

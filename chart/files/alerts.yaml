# Alerts for these objectives: 99.9 % of reads answered, 99 % of events visible within a second, state at most 10 s behind the log.
# RUNBOOK.md has a section for each alert.
groups:
  - name: featuregrid
    rules:
      - alert: FeaturegridReadsFail
        expr: |
          (
            sum(rate(featuregrid_read_seconds_count{outcome!~"ok|invalid"}[5m]))
              / sum(rate(featuregrid_read_seconds_count{outcome!="invalid"}[5m])) > 14.4 * 0.001
          ) and (
            sum(rate(featuregrid_read_seconds_count{outcome!~"ok|invalid"}[1h]))
              / sum(rate(featuregrid_read_seconds_count{outcome!="invalid"}[1h])) > 14.4 * 0.001
          )
        labels: { severity: critical }
        annotations:
          summary: "{{ $value | humanizePercentage }} of reads fail: at this rate, a month's error budget lasts two days"
          runbook_url: RUNBOOK.md#featuregridreadsfail
      - alert: FeaturegridReadsFailSlowly
        expr: |
          (
            sum(rate(featuregrid_read_seconds_count{outcome!~"ok|invalid"}[30m]))
              / sum(rate(featuregrid_read_seconds_count{outcome!="invalid"}[30m])) > 6 * 0.001
          ) and (
            sum(rate(featuregrid_read_seconds_count{outcome!~"ok|invalid"}[6h]))
              / sum(rate(featuregrid_read_seconds_count{outcome!="invalid"}[6h])) > 6 * 0.001
          )
        labels: { severity: warning }
        annotations:
          summary: "{{ $value | humanizePercentage }} of reads fail: at this rate, a month's error budget lasts five days"
          runbook_url: RUNBOOK.md#featuregridreadsfailslowly
      - alert: FeaturegridReadsAreRefused
        expr: sum by (instance, reason) (rate(featuregrid_reads_refused_total{reason!~"too_large|expired"}[5m])) > 0.1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} refuses {{ $value | humanize }} reads a second: {{ $labels.reason }}"
          runbook_url: RUNBOOK.md#featuregridreadsarerefused
      - alert: FeaturegridEventsAreSlow
        expr: |
          1 - sum(rate(featuregrid_event_to_feature_seconds_bucket{le="1.0"}[10m]))
            / sum(rate(featuregrid_event_to_feature_seconds_count[10m])) > 0.01
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value | humanizePercentage }} of events take more than a second to become visible"
          runbook_url: RUNBOOK.md#featuregrideventsareslow
      - alert: FeaturegridReadersAreBehind
        # A derived source is behind by its `every` and `wait`, and has its own alert.
        expr: max by (source) (featuregrid_staleness_seconds) > 10 unless on (source) featuregrid_derived_lag_seconds
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "Features of {{ $labels.source }} are {{ $value | humanizeDuration }} behind their topic"
          runbook_url: RUNBOOK.md#featuregridreadersarebehind
      - alert: FeaturegridPartitionHalted
        expr: featuregrid_partitions_halted > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} partitions are halted"
          runbook_url: RUNBOOK.md#featuregridpartitionhalted
      - alert: FeaturegridNodeIsWaiting
        expr: featuregrid_obstacle > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A node has had the obstacle {{ $labels.cause }} for 5 minutes"
          runbook_url: RUNBOOK.md#featuregridnodeiswaiting
      - alert: FeaturegridNoNewEvents
        expr: max by (view) (featuregrid_feature_freshness_seconds) > 3600
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The newest event of {{ $labels.view }} is {{ $value | humanizeDuration }} old"
          runbook_url: RUNBOOK.md#featuregridnonewevents
      - alert: FeaturegridNotDurable
        expr: featuregrid_snapshot_alarm == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "State has had no snapshot for three intervals: check the object store"
          runbook_url: RUNBOOK.md#featuregridnotdurable
      - alert: FeaturegridRangesWithoutOwner
        expr: |
          sum(featuregrid_ranges{state="owned"}) < max_over_time(sum(featuregrid_ranges{state="owned"})[1h:1m])
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "Only {{ $value }} key ranges have an owner"
          runbook_url: RUNBOOK.md#featuregridrangeswithoutowner
      - alert: FeaturegridRecordsDie
        expr: |
          sum by (source) (rate(featuregrid_events_ingested_total{outcome="dead_lettered"}[10m]))
            / sum by (source) (rate(featuregrid_events_ingested_total[10m])) > 0.01
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value | humanizePercentage }} of the records of {{ $labels.source }} are dead letters"
          runbook_url: RUNBOOK.md#featuregridrecordsdie
      - alert: FeaturegridRecordsAreLate
        expr: |
          sum by (source) (rate(featuregrid_events_ingested_total{outcome="late"}[10m]))
            / sum by (source) (rate(featuregrid_events_ingested_total[10m])) > 0.05
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value | humanizePercentage }} of the records of {{ $labels.source }} are late"
          runbook_url: RUNBOOK.md#featuregridrecordsarelate
      - alert: FeaturegridMemoryIsFull
        expr: featuregrid_memory_needed_bytes > 0 or featuregrid_consumption_paused == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "A node has paused its consumers: {{ if gt $value 1.0 }}it needs a memory limit of at least {{ $value | humanize1024 }}B{{ else }}its state has reached the memory budget{{ end }}"
          runbook_url: RUNBOOK.md#featuregridmemoryisfull
      - alert: FeaturegridNodesComeAndGo
        # A rolling restart changes the number twice for each node.
        expr: changes(featuregrid_members{state="alive"}[30m]) > 4 * featuregrid_members{state="alive"}
        labels: { severity: warning }
        annotations:
          summary: "The number of live nodes changed {{ $value }} times within half an hour"
          runbook_url: RUNBOOK.md#featuregridnodescomeandgo
      - alert: FeaturegridHistoryHasHoles
        expr: increase(featuregrid_history_missing_total[1h]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $value | humanize }} records expired in the topic before they were written to the event history"
          runbook_url: RUNBOOK.md#featuregridhistoryhasholes
      - alert: FeaturegridBackfillIsStalled
        expr: sum(featuregrid_backfill_running) > 0 and sum(delta(featuregrid_backfill_records{state="left"}[15m])) >= 0
        for: 20m
        labels: { severity: warning }
        annotations:
          summary: "A backfill has come no closer to its end for 20 minutes"
          runbook_url: RUNBOOK.md#featuregridbackfillisstalled
      - alert: FeaturegridAccountingBroken
        expr: featuregrid_accounting_holds == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Records of a topic are unaccounted for: this is a bug in featuregrid"
          runbook_url: RUNBOOK.md#featuregridaccountingbroken
      - alert: FeaturegridRetractionsAreUnmatched
        # Not an increase: the values stay wrong, and the counter may have risen before its first scrape.
        expr: featuregrid_retractions_unmatched_total > 0
        labels: { severity: critical }
        annotations:
          summary: "A changed row was missing from an aggregate: this is a bug in featuregrid"
          runbook_url: RUNBOOK.md#featuregridretractionsareunmatched
      - alert: FeaturegridEventsCountTwice
        expr: increase(featuregrid_partition_copies_total[1h]) > 0
        labels: { severity: warning }
        annotations:
          summary: "Source {{ $labels.source }} has copies of events in different partitions"
          runbook_url: RUNBOOK.md#featuregrideventscounttwice
      - alert: FeaturegridSinkIsStopped
        expr: featuregrid_sink_stopped == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Sink {{ $labels.sink }} cannot reach its destination or model"
          runbook_url: RUNBOOK.md#featuregridsinkisstopped
      - alert: FeaturegridSinkLags
        expr: featuregrid_sink_lag_seconds > 150
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Sink {{ $labels.sink }} is more than 150 s behind"
          runbook_url: RUNBOOK.md#featuregridsinklags
      - alert: FeaturegridSinkHasDeadLetters
        expr: sum by (sink) (increase(featuregrid_sink_records_total{outcome=~"dead|skipped"}[15m])) > 0
        labels: { severity: warning }
        annotations:
          summary: "Sink {{ $labels.sink }} has not delivered some records"
          runbook_url: RUNBOOK.md#featuregridsinkhasdeadletters
      - alert: FeaturegridTableIsRefused
        expr: featuregrid_table_state{state="refused"} == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Table {{ $labels.table }} refuses its source and serves earlier rows"
          runbook_url: RUNBOOK.md#featuregridtableisrefused
      - alert: FeaturegridTableRejectsRows
        expr: max by (table) (featuregrid_table_load_rows{outcome="rejected"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The last load of table {{ $labels.table }} has rejected rows"
          runbook_url: RUNBOOK.md#featuregridtablerejectsrows
      - alert: FeaturegridTableLags
        expr: featuregrid_table_lag_seconds > 600
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Table {{ $labels.table }} is more than 10 minutes behind its source"
          runbook_url: RUNBOOK.md#featuregridtablelags
      - alert: FeaturegridDerivedSourceLags
        expr: max by (source) (featuregrid_derived_lag_seconds) > 150
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Derived source {{ $labels.source }} is more than 150 s behind its parent"
          runbook_url: RUNBOOK.md#featuregridderivedsourcelags
      - alert: FeaturegridDerivedSourceNeedsRepair
        expr: max by (source) (featuregrid_derived_needs_repair) == 1
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "Derived source {{ $labels.source }} has had approximate lookups for an hour"
          runbook_url: RUNBOOK.md#featuregridderivedsourceneedsrepair
      - alert: FeaturegridAccessFileIsInvalid
        expr: featuregrid_access_file_valid == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "A node refuses the changed access rules and keeps the earlier ones"
          runbook_url: RUNBOOK.md#featuregridaccessfileisinvalid
      - alert: FeaturegridIssuerKeysAreOld
        expr: featuregrid_access_keys_age_seconds > 1800
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The keys of issuer {{ $labels.issuer }} are missing, or older than 30 minutes"
          runbook_url: RUNBOOK.md#featuregridissuerkeysareold
      - alert: FeaturegridFeatureDrifts
        expr: max by (view, feature) (featuregrid_feature_drift) > 0.25
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The served values of {{ $labels.view }}:{{ $labels.feature }} differ from their reference"
          runbook_url: RUNBOOK.md#featuregridfeaturedrifts
      # Compares with the same time of the day before or, on the first day, with the mean so far.
      - alert: FeaturegridFeatureGoesMissing
        expr: |
          max by (view, feature) (featuregrid_feature_missing_ratio) - (
            max by (view, feature) (featuregrid_feature_missing_ratio offset 1d)
              or avg by (view, feature) (avg_over_time(featuregrid_feature_missing_ratio[1d]))
          ) > 0.2
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.view }}:{{ $labels.feature }} is served without a value more often than before"
          runbook_url: RUNBOOK.md#featuregridfeaturegoesmissing
      - alert: FeaturegridErasureIncomplete
        expr: max(featuregrid_erasure_pending_seconds) > 86400
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "An erasure is still incomplete after a day"
          runbook_url: RUNBOOK.md#featuregriderasureincomplete
      - alert: FeaturegridLifetimeLimitNear
        expr: max by (limit) (featuregrid_lifetime_limit_used_ratio) >= 0.8
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The cluster has used at least 80 % of its lifetime limit of {{ $labels.limit }}"
          runbook_url: RUNBOOK.md#featuregridlifetimelimitnear

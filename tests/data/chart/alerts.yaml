# Each alert fires in the situation that it is made for, and in no other: `promtool test rules`. The first group is a healthy grid.
rule_files: [../../../chart/files/alerts.yaml]
evaluation_interval: 1m

tests:
  - name: a grid that is well
    interval: 1m
    input_series:
      - { series: 'featuregrid_read_seconds_count{outcome="ok"}', values: '0+60000x400' }
      - { series: 'featuregrid_read_seconds_count{outcome="deadline"}', values: '0+6x400' }
      - { series: 'featuregrid_read_seconds_count{outcome="invalid"}', values: '0+60000x400' }
      - { series: 'featuregrid_event_to_feature_seconds_bucket{le="1.0"}', values: '0+9990x400' }
      - { series: 'featuregrid_event_to_feature_seconds_count', values: '0+10000x400' }
      - { series: 'featuregrid_staleness_seconds{source="payments"}', values: '0.5x400' }
      - { series: 'featuregrid_partitions_halted', values: '0x400' }
      - { series: 'featuregrid_feature_freshness_seconds{view="spend"}', values: '1x400' }
      - { series: 'featuregrid_snapshot_alarm', values: '0x400' }
      - { series: 'featuregrid_ranges{state="owned",instance="a"}', values: '128x200 120x200' }
      - { series: 'featuregrid_ranges{state="owned",instance="b"}', values: '128x200 136x200' }
      - { series: 'featuregrid_events_ingested_total{source="payments",outcome="routed"}', values: '0+10000x400' }
      - { series: 'featuregrid_events_ingested_total{source="payments",outcome="late"}', values: '0+10x400' }
      - { series: 'featuregrid_events_ingested_total{source="payments",outcome="dead_lettered"}', values: '0+10x400' }
      - { series: 'featuregrid_consumption_paused', values: '0x400' }
      - { series: 'featuregrid_members{state="alive"}', values: '3x200 4 3x200' }
      - { series: 'featuregrid_history_missing_total', values: '5x400' }
      - { series: 'featuregrid_accounting_holds', values: '1x400' }
    alert_rule_test:
      - { eval_time: 390m, alertname: FeaturegridReadsFail }
      - { eval_time: 390m, alertname: FeaturegridReadsFailSlowly }
      - { eval_time: 390m, alertname: FeaturegridEventsAreSlow }
      - { eval_time: 390m, alertname: FeaturegridReadersAreBehind }
      - { eval_time: 390m, alertname: FeaturegridPartitionHalted }
      - { eval_time: 390m, alertname: FeaturegridNoNewEvents }
      - { eval_time: 390m, alertname: FeaturegridNotDurable }
      - { eval_time: 390m, alertname: FeaturegridRangesWithoutOwner }
      - { eval_time: 390m, alertname: FeaturegridRecordsDie }
      - { eval_time: 390m, alertname: FeaturegridRecordsAreLate }
      - { eval_time: 390m, alertname: FeaturegridMemoryIsFull }
      - { eval_time: 210m, alertname: FeaturegridNodesComeAndGo }
      - { eval_time: 390m, alertname: FeaturegridHistoryHasHoles }
      - { eval_time: 390m, alertname: FeaturegridBackfillIsStalled }
      - { eval_time: 390m, alertname: FeaturegridAccountingBroken }

  - name: FeaturegridReadsFail
    interval: 1m
    input_series:
      - { series: 'featuregrid_read_seconds_count{outcome="ok"}', values: '0+980x90' }
      - { series: 'featuregrid_read_seconds_count{outcome="unavailable"}', values: '0+20x90' }
    alert_rule_test:
      - eval_time: 80m
        alertname: FeaturegridReadsFail
        exp_alerts:
          - exp_labels: { severity: critical }
            exp_annotations:
              summary: "2% of reads fail: at this rate, a month's error budget lasts two days"
              runbook_url: RUNBOOK.md#featuregridreadsfail

  - name: FeaturegridReadsFailSlowly
    interval: 1m
    input_series:
      - { series: 'featuregrid_read_seconds_count{outcome="ok"}', values: '0+990x400' }
      - { series: 'featuregrid_read_seconds_count{outcome="deadline"}', values: '0+10x400' }
    alert_rule_test:
      - eval_time: 380m
        alertname: FeaturegridReadsFailSlowly
        exp_alerts:
          - exp_labels: { severity: warning }
            exp_annotations:
              summary: "1% of reads fail: at this rate, a month's error budget lasts five days"
              runbook_url: RUNBOOK.md#featuregridreadsfailslowly

  - name: FeaturegridReadsAreRefused
    interval: 1m
    input_series:
      - { series: 'featuregrid_reads_refused_total{instance="a",reason="deadline"}', values: '0+120x30' }
      - { series: 'featuregrid_reads_refused_total{instance="a",reason="too_large"}', values: '0+120x30' }
      - { series: 'featuregrid_reads_refused_total{instance="b",reason="full"}', values: '0x17 5000x12' }
    alert_rule_test:
      - eval_time: 20m
        alertname: FeaturegridReadsAreRefused
        exp_alerts:
          - exp_labels: { severity: warning, instance: a, reason: deadline }
            exp_annotations:
              summary: "a refuses 2 reads a second: deadline"
              runbook_url: RUNBOOK.md#featuregridreadsarerefused

  - name: FeaturegridEventsAreSlow
    interval: 1m
    input_series:
      - { series: 'featuregrid_event_to_feature_seconds_bucket{le="1.0"}', values: '0+9500x60' }
      - { series: 'featuregrid_event_to_feature_seconds_count', values: '0+10000x60' }
    alert_rule_test:
      - eval_time: 40m
        alertname: FeaturegridEventsAreSlow
        exp_alerts:
          - exp_labels: { severity: warning }
            exp_annotations:
              summary: "5% of events take more than a second to become visible"
              runbook_url: RUNBOOK.md#featuregrideventsareslow

  - name: FeaturegridReadersAreBehind
    interval: 1m
    input_series:
      - { series: 'featuregrid_staleness_seconds{source="payments"}', values: '30x60' }
    alert_rule_test:
      - eval_time: 10m
        alertname: FeaturegridReadersAreBehind
        exp_alerts:
          - exp_labels: { severity: critical, source: payments }
            exp_annotations:
              summary: "Features of payments are 30s behind their topic"
              runbook_url: RUNBOOK.md#featuregridreadersarebehind

  - name: FeaturegridPartitionHalted
    interval: 1m
    input_series:
      - { series: 'featuregrid_partitions_halted{instance="a"}', values: '0 1x60' }
    alert_rule_test:
      - eval_time: 2m
        alertname: FeaturegridPartitionHalted
        exp_alerts:
          - exp_labels: { severity: critical, instance: a }
            exp_annotations:
              summary: "1 partitions are halted"
              runbook_url: RUNBOOK.md#featuregridpartitionhalted

  - name: FeaturegridNodeIsWaiting
    interval: 1m
    input_series:
      - { series: 'featuregrid_obstacle{cause="schema"}', values: '0 1x60' }
      - { series: 'featuregrid_obstacle{cause="log"}', values: '0 1x3 0x60' }
    alert_rule_test:
      - { eval_time: 5m, alertname: FeaturegridNodeIsWaiting }
      - eval_time: 7m
        alertname: FeaturegridNodeIsWaiting
        exp_alerts:
          - exp_labels: { severity: warning, cause: schema }
            exp_annotations:
              summary: "A node has had the obstacle schema for 5 minutes"
              runbook_url: RUNBOOK.md#featuregridnodeiswaiting

  - name: FeaturegridNoNewEvents
    interval: 1m
    input_series:
      - { series: 'featuregrid_feature_freshness_seconds{view="spend"}', values: '7200x60' }
    alert_rule_test:
      - eval_time: 20m
        alertname: FeaturegridNoNewEvents
        exp_alerts:
          - exp_labels: { severity: warning, view: spend }
            exp_annotations:
              summary: "The newest event of spend is 2h 0m 0s old"
              runbook_url: RUNBOOK.md#featuregridnonewevents

  - name: FeaturegridNotDurable
    interval: 1m
    input_series:
      - { series: 'featuregrid_snapshot_alarm{instance="a"}', values: '1x60' }
    alert_rule_test:
      - eval_time: 5m
        alertname: FeaturegridNotDurable
        exp_alerts:
          - exp_labels: { severity: critical, instance: a }
            exp_annotations:
              summary: "State has had no snapshot for three intervals: check the object store"
              runbook_url: RUNBOOK.md#featuregridnotdurable

  - name: FeaturegridRangesWithoutOwner
    interval: 1m
    input_series:
      - { series: 'featuregrid_ranges{state="owned",instance="a"}', values: '128x60' }
      - { series: 'featuregrid_ranges{state="owned",instance="b"}', values: '128x30 _x30' }
    alert_rule_test:
      - eval_time: 40m
        alertname: FeaturegridRangesWithoutOwner
        exp_alerts:
          - exp_labels: { severity: critical }
            exp_annotations:
              summary: "Only 128 key ranges have an owner"
              runbook_url: RUNBOOK.md#featuregridrangeswithoutowner

  - name: FeaturegridRecordsDie
    interval: 1m
    input_series:
      - { series: 'featuregrid_events_ingested_total{source="payments",outcome="routed"}', values: '0+900x60' }
      - { series: 'featuregrid_events_ingested_total{source="payments",outcome="dead_lettered"}', values: '0+100x60' }
    alert_rule_test:
      - eval_time: 40m
        alertname: FeaturegridRecordsDie
        exp_alerts:
          - exp_labels: { severity: warning, source: payments }
            exp_annotations:
              summary: "10% of the records of payments are dead letters"
              runbook_url: RUNBOOK.md#featuregridrecordsdie

  - name: FeaturegridRecordsAreLate
    interval: 1m
    input_series:
      - { series: 'featuregrid_events_ingested_total{source="payments",outcome="routed"}', values: '0+900x60' }
      - { series: 'featuregrid_events_ingested_total{source="payments",outcome="late"}', values: '0+100x60' }
    alert_rule_test:
      - eval_time: 40m
        alertname: FeaturegridRecordsAreLate
        exp_alerts:
          - exp_labels: { severity: warning, source: payments }
            exp_annotations:
              summary: "10% of the records of payments are late"
              runbook_url: RUNBOOK.md#featuregridrecordsarelate

  - name: FeaturegridMemoryIsFull
    interval: 1m
    input_series:
      - { series: 'featuregrid_consumption_paused{instance="a"}', values: '1x60' }
      - { series: 'featuregrid_consumption_paused{instance="b"}', values: '1x60' }
      - { series: 'featuregrid_memory_needed_bytes{instance="b"}', values: '805306368x60' }
    alert_rule_test:
      - eval_time: 5m
        alertname: FeaturegridMemoryIsFull
        exp_alerts:
          - exp_labels: { severity: critical, instance: a }
            exp_annotations:
              summary: "A node has paused its consumers: its state has reached the memory budget"
              runbook_url: RUNBOOK.md#featuregridmemoryisfull
          - exp_labels: { severity: critical, instance: b }
            exp_annotations:
              summary: "A node has paused its consumers: it needs a memory limit of at least 768MiB"
              runbook_url: RUNBOOK.md#featuregridmemoryisfull

  - name: FeaturegridNodesComeAndGo
    interval: 1m
    input_series:
      - { series: 'featuregrid_members{state="alive",instance="a"}', values: '3 2 3 2 3 2 3 2 3 2 3 2 3 2 3 2 3 2 3 2 3 2 3 2 3 2 3 2 3 2 3 2 3 2 3 2 3 2 3 2 3 2 3 2 3 2 3 2 3 2 3 2 3 2 3 2 3 2 3 2' }
    alert_rule_test:
      - eval_time: 40m
        alertname: FeaturegridNodesComeAndGo
        exp_alerts:
          - exp_labels: { severity: warning, instance: a, state: alive }
            exp_annotations:
              summary: "The number of live nodes changed 30 times within half an hour"
              runbook_url: RUNBOOK.md#featuregridnodescomeandgo

  - name: FeaturegridHistoryHasHoles
    interval: 1m
    input_series:
      - { series: 'featuregrid_history_missing_total{instance="a"}', values: '0x10 100x60' }
    alert_rule_test:
      - eval_time: 20m
        alertname: FeaturegridHistoryHasHoles
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations:
              summary: "100 records expired in the topic before they were written to the event history"
              runbook_url: RUNBOOK.md#featuregridhistoryhasholes

  - name: FeaturegridBackfillIsStalled
    interval: 1m
    input_series:
      - { series: 'featuregrid_backfill_running{instance="a"}', values: '0x9 1x110' }
      - { series: 'featuregrid_backfill_records{instance="a",state="left"}', values: '0x9 9000-100x50 4000x59' }
    alert_rule_test:
      - { eval_time: 60m, alertname: FeaturegridBackfillIsStalled }
      - eval_time: 100m
        alertname: FeaturegridBackfillIsStalled
        exp_alerts:
          - exp_labels: { severity: warning }
            exp_annotations:
              summary: "A backfill has come no closer to its end for 20 minutes"
              runbook_url: RUNBOOK.md#featuregridbackfillisstalled

  - name: FeaturegridAccountingBroken
    interval: 1m
    input_series:
      - { series: 'featuregrid_accounting_holds{instance="a"}', values: '0x60' }
    alert_rule_test:
      - eval_time: 5m
        alertname: FeaturegridAccountingBroken
        exp_alerts:
          - exp_labels: { severity: critical, instance: a }
            exp_annotations:
              summary: "Records of a topic are unaccounted for: this is a bug in featuregrid"
              runbook_url: RUNBOOK.md#featuregridaccountingbroken

  - name: FeaturegridRetractionsAreUnmatched
    interval: 1m
    input_series:
      - { series: 'featuregrid_retractions_unmatched_total{instance="a"}', values: '0x10 1x200' }
    alert_rule_test:
      - { eval_time: 5m, alertname: FeaturegridRetractionsAreUnmatched }
      - eval_time: 200m
        alertname: FeaturegridRetractionsAreUnmatched
        exp_alerts:
          - exp_labels: { severity: critical, instance: a }
            exp_annotations:
              summary: "A changed row was missing from an aggregate: this is a bug in featuregrid"
              runbook_url: RUNBOOK.md#featuregridretractionsareunmatched

  - name: FeaturegridEventsCountTwice
    interval: 1m
    input_series:
      - { series: 'featuregrid_partition_copies_total{source="a"}', values: '0x10 3x200' }
    alert_rule_test:
      - { eval_time: 5m, alertname: FeaturegridEventsCountTwice }
      - eval_time: 20m
        alertname: FeaturegridEventsCountTwice
        exp_alerts:
          - exp_labels: { severity: warning, source: a }
            exp_annotations:
              summary: "Source a has copies of events in different partitions"
              runbook_url: RUNBOOK.md#featuregrideventscounttwice
      - { eval_time: 200m, alertname: FeaturegridEventsCountTwice }

  - name: FeaturegridSinkIsStopped
    interval: 1m
    input_series:
      - { series: 'featuregrid_sink_stopped{sink="a"}', values: '1x60' }
    alert_rule_test:
      - eval_time: 5m
        alertname: FeaturegridSinkIsStopped
        exp_alerts:
          - exp_labels: { severity: critical, sink: a }
            exp_annotations:
              summary: "Sink a cannot reach its destination or model"
              runbook_url: RUNBOOK.md#featuregridsinkisstopped

  - name: FeaturegridSinkLags
    interval: 1m
    input_series:
      - { series: 'featuregrid_sink_lag_seconds{sink="a"}', values: '200x60' }
    alert_rule_test:
      - eval_time: 5m
        alertname: FeaturegridSinkLags
        exp_alerts:
          - exp_labels: { severity: warning, sink: a }
            exp_annotations:
              summary: "Sink a is more than 150 s behind"
              runbook_url: RUNBOOK.md#featuregridsinklags

  - name: FeaturegridSinkHasDeadLetters
    interval: 1m
    input_series:
      - { series: 'featuregrid_sink_records_total{sink="a",outcome="dead"}', values: '0+1x60' }
    alert_rule_test:
      - eval_time: 5m
        alertname: FeaturegridSinkHasDeadLetters
        exp_alerts:
          - exp_labels: { severity: warning, sink: a }
            exp_annotations:
              summary: "Sink a has not delivered some records"
              runbook_url: RUNBOOK.md#featuregridsinkhasdeadletters

  - name: FeaturegridTableIsRefused
    interval: 1m
    input_series:
      - { series: 'featuregrid_table_state{table="a",state="refused"}', values: '1x60' }
    alert_rule_test:
      - eval_time: 10m
        alertname: FeaturegridTableIsRefused
        exp_alerts:
          - exp_labels: { severity: warning, table: a, state: refused }
            exp_annotations:
              summary: "Table a refuses its source and serves earlier rows"
              runbook_url: RUNBOOK.md#featuregridtableisrefused

  - name: FeaturegridTableRejectsRows
    interval: 1m
    input_series:
      - { series: 'featuregrid_table_load_rows{table="a",outcome="rejected"}', values: '3x60' }
      - { series: 'featuregrid_table_load_rows{table="b",outcome="loaded"}', values: '3x60' }
    alert_rule_test:
      - eval_time: 10m
        alertname: FeaturegridTableRejectsRows
        exp_alerts:
          - exp_labels: { severity: warning, table: a }
            exp_annotations:
              summary: "The last load of table a has rejected rows"
              runbook_url: RUNBOOK.md#featuregridtablerejectsrows

  - name: FeaturegridTableLags
    interval: 1m
    input_series:
      - { series: 'featuregrid_table_lag_seconds{table="a"}', values: '700x60' }
    alert_rule_test:
      - eval_time: 10m
        alertname: FeaturegridTableLags
        exp_alerts:
          - exp_labels: { severity: warning, table: a }
            exp_annotations:
              summary: "Table a is more than 10 minutes behind its source"
              runbook_url: RUNBOOK.md#featuregridtablelags

  - name: FeaturegridDerivedSourceLags
    interval: 1m
    input_series:
      - { series: 'featuregrid_derived_lag_seconds{source="stuck",pod="a"}', values: '0+60x20' }
      - { series: 'featuregrid_derived_lag_seconds{source="stuck",pod="b"}', values: '0+60x20' }
      - { series: 'featuregrid_derived_lag_seconds{source="minutely",pod="a"}', values: '62x20' }
      - { series: 'featuregrid_staleness_seconds{source="minutely",pod="a"}', values: '62x20' }
    alert_rule_test:
      - eval_time: 10m
        alertname: FeaturegridDerivedSourceLags
        exp_alerts:
          - exp_labels: { severity: warning, source: stuck }
            exp_annotations:
              summary: "Derived source stuck is more than 150 s behind its parent"
              runbook_url: RUNBOOK.md#featuregridderivedsourcelags
      - { eval_time: 10m, alertname: FeaturegridReadersAreBehind, exp_alerts: [] }

  - name: FeaturegridDerivedSourceNeedsRepair
    interval: 1m
    input_series:
      - { series: 'featuregrid_derived_needs_repair{source="stuck",pod="a"}', values: '1x90' }
      - { series: 'featuregrid_derived_needs_repair{source="stuck",pod="b"}', values: '1x90' }
      - { series: 'featuregrid_derived_needs_repair{source="repaired",pod="a"}', values: '1x30 0x10 1x50' }
    alert_rule_test:
      - eval_time: 70m
        alertname: FeaturegridDerivedSourceNeedsRepair
        exp_alerts:
          - exp_labels: { severity: warning, source: stuck }
            exp_annotations:
              summary: "Derived source stuck has had approximate lookups for an hour"
              runbook_url: RUNBOOK.md#featuregridderivedsourceneedsrepair

  - name: FeaturegridAccessFileIsInvalid
    interval: 1m
    input_series:
      - { series: 'featuregrid_access_file_valid{pod="broken"}', values: '0x60' }
      - { series: 'featuregrid_access_file_valid{pod="repaired"}', values: '0x5 1x55' }
    alert_rule_test:
      - eval_time: 10m
        alertname: FeaturegridAccessFileIsInvalid
        exp_alerts:
          - exp_labels: { severity: warning, pod: broken }
            exp_annotations:
              summary: "A node refuses the changed access rules and keeps the earlier ones"
              runbook_url: RUNBOOK.md#featuregridaccessfileisinvalid

  - name: FeaturegridIssuerKeysAreOld
    interval: 1m
    input_series:
      - { series: 'featuregrid_access_keys_age_seconds{issuer="away"}', values: '1800+60x60' }
      - { series: 'featuregrid_access_keys_age_seconds{issuer="never"}', values: 'Inf Inf Inf Inf Inf Inf Inf Inf Inf Inf Inf' }
      - { series: 'featuregrid_access_keys_age_seconds{issuer="well"}', values: '300x60' }
    alert_rule_test:
      - eval_time: 10m
        alertname: FeaturegridIssuerKeysAreOld
        exp_alerts:
          - exp_labels: { severity: warning, issuer: away }
            exp_annotations:
              summary: "The keys of issuer away are missing, or older than 30 minutes"
              runbook_url: RUNBOOK.md#featuregridissuerkeysareold
          - exp_labels: { severity: warning, issuer: never }
            exp_annotations:
              summary: "The keys of issuer never are missing, or older than 30 minutes"
              runbook_url: RUNBOOK.md#featuregridissuerkeysareold

  - name: FeaturegridFeatureDrifts
    interval: 1m
    input_series:
      - { series: 'featuregrid_feature_drift{view="spend",feature="tripled",pod="a"}', values: '0.9x60' }
      - { series: 'featuregrid_feature_drift{view="spend",feature="tripled",pod="b"}', values: '0.8x60' }
      - { series: 'featuregrid_feature_drift{view="spend",feature="steady",pod="a"}', values: '0.2x60' }
      - { series: 'featuregrid_feature_drift{view="spend",feature="briefly",pod="a"}', values: '0x20 0.9x10 0x30' }
    alert_rule_test:
      - eval_time: 30m
        alertname: FeaturegridFeatureDrifts
        exp_alerts:
          - exp_labels: { severity: warning, view: spend, feature: tripled }
            exp_annotations:
              summary: "The served values of spend:tripled differ from their reference"
              runbook_url: RUNBOOK.md#featuregridfeaturedrifts

  - name: FeaturegridFeatureGoesMissing
    interval: 5m
    input_series:
      - { series: 'featuregrid_feature_missing_ratio{view="spend",feature="renamed",pod="old"}', values: '0.1x280' }
      - { series: 'featuregrid_feature_missing_ratio{view="spend",feature="renamed",pod="new"}', values: '_x290 0.6x20' }
      - { series: 'featuregrid_feature_missing_ratio{view="spend",feature="young",pod="new"}', values: '_x240 0x50 0.6x20' }
      - { series: 'featuregrid_feature_missing_ratio{view="spend",feature="sparse",pod="new"}', values: '0.9x310' }
      - { series: 'featuregrid_feature_missing_ratio{view="spend",feature="nightly",pod="new"}', values: '0.6x20 0.1x266 0.6x20' }
    alert_rule_test:
      - eval_time: 25h
        alertname: FeaturegridFeatureGoesMissing
        exp_alerts:
          - exp_labels: { severity: warning, view: spend, feature: renamed }
            exp_annotations:
              summary: "spend:renamed is served without a value more often than before"
              runbook_url: RUNBOOK.md#featuregridfeaturegoesmissing
          - exp_labels: { severity: warning, view: spend, feature: young }
            exp_annotations:
              summary: "spend:young is served without a value more often than before"
              runbook_url: RUNBOOK.md#featuregridfeaturegoesmissing

  - name: FeaturegridErasureIncomplete
    interval: 5m
    input_series:
      - { series: 'featuregrid_erasure_pending_seconds{pod="a"}', values: '0+300x310' }
      - { series: 'featuregrid_erasure_pending_seconds{pod="b"}', values: '0x310' }
    alert_rule_test:
      - eval_time: 25h
        alertname: FeaturegridErasureIncomplete
        exp_alerts:
          - exp_labels: { severity: warning }
            exp_annotations:
              summary: "An erasure is still incomplete after a day"
              runbook_url: RUNBOOK.md#featuregriderasureincomplete
      - eval_time: 23h
        alertname: FeaturegridErasureIncomplete
        exp_alerts: []

  - name: FeaturegridLifetimeLimitNear
    interval: 5m
    input_series:
      - { series: 'featuregrid_lifetime_limit_used_ratio{pod="a",limit="erased_keys"}', values: '0.79x12 0.8x12' }
      - { series: 'featuregrid_lifetime_limit_used_ratio{pod="b",limit="erased_keys"}', values: '0.79x12 0.8x12' }
      - { series: 'featuregrid_lifetime_limit_used_ratio{pod="a",limit="sources"}', values: '0.5x25' }
    alert_rule_test:
      - eval_time: 2h
        alertname: FeaturegridLifetimeLimitNear
        exp_alerts:
          - exp_labels: { severity: warning, limit: erased_keys }
            exp_annotations:
              summary: "The cluster has used at least 80 % of its lifetime limit of erased_keys"
              runbook_url: RUNBOOK.md#featuregridlifetimelimitnear
      - eval_time: 1h
        alertname: FeaturegridLifetimeLimitNear
        exp_alerts: []

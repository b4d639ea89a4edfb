# This test has a file of its own, because a week at the usual interval takes too long.
rule_files: [alerts.yaml]
evaluation_interval: 30m
tests:
  - name: A feed is absent only at times at which it sent a week ago
    interval: 5m
    input_series:
      - {series: 'moldtape_messages_total{instance="absent",channel="c"}', values: 0+9x30 270x2000}
      - {series: 'moldtape_messages_total{instance="sending",channel="c"}', values: 0+9x2030}
      - {series: 'moldtape_messages_total{instance="night",channel="c"}', values: 270x2030}
      - {series: 'moldtape_messages_total{instance="holiday",channel="c"}', values: 0+9x30 270x2000}
      - {series: 'moldtape_trading{instance="holiday",channel="c"}', values: 1x30 0x2000}
    promql_expr_test:
      - eval_time: 7d1h
        expr: count by (alertname, instance) (ALERTS{alertstate="firing", instance!=""})
        exp_samples:
          - {labels: '{alertname="MoldtapeFeedAbsent",instance="absent"}', value: 1}

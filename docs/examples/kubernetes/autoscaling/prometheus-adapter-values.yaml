# Values for the Helm chart prometheus-community/prometheus-adapter, for connections.yaml.
prometheus:
  url: http://prometheus-operated.monitoring.svc
  port: 9090
rules:
  custom:
    - seriesQuery: carillon_gateway_sessions{namespace!="", pod!=""}
      resources:
        overrides:
          namespace: {resource: namespace}
          pod: {resource: pod}
      metricsQuery: sum by (<<.GroupBy>>) (<<.Series>>{<<.LabelMatchers>>})

---
# Source: carillon/templates/networkpolicy.yaml
# Egress is not limited: a NetworkPolicy cannot select the API server in every Kubernetes.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: carillon
  namespace: carillon-system
  labels:
    app.kubernetes.io/name: carillon-operator
    app.kubernetes.io/instance: carillon
    app.kubernetes.io/component: operator
    app.kubernetes.io/part-of: carillon
    app.kubernetes.io/version: "0.3.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: carillon-0.3.0
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: carillon-operator
      app.kubernetes.io/instance: carillon
  policyTypes: [Ingress]
  ingress:
    - ports:
        - port: metrics
      from:
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: monitoring
---
# Source: carillon/templates/pdb.yaml
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: carillon
  namespace: carillon-system
  labels:
    app.kubernetes.io/name: carillon-operator
    app.kubernetes.io/instance: carillon
    app.kubernetes.io/component: operator
    app.kubernetes.io/part-of: carillon
    app.kubernetes.io/version: "0.3.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: carillon-0.3.0
spec:
  maxUnavailable: 1
  # An unready replica must not block the drain of a Kubernetes node.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      app.kubernetes.io/name: carillon-operator
      app.kubernetes.io/instance: carillon
---
# Source: carillon/templates/serviceaccount.yaml
apiVersion: v1
kind: ServiceAccount
metadata:
  name: chat-operator
  namespace: carillon-system
  labels:
    app.kubernetes.io/name: carillon-operator
    app.kubernetes.io/instance: carillon
    app.kubernetes.io/component: operator
    app.kubernetes.io/part-of: carillon
    app.kubernetes.io/version: "0.3.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: carillon-0.3.0
  annotations:
    example.com/role: operator
---
# Source: carillon/templates/monitoring.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: carillon-dashboard
  namespace: carillon-system
  labels:
    app.kubernetes.io/name: carillon-operator
    app.kubernetes.io/instance: carillon
    app.kubernetes.io/component: operator
    app.kubernetes.io/part-of: carillon
    app.kubernetes.io/version: "0.3.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: carillon-0.3.0
    grafana_dashboard: "1"
  annotations:
    grafana_folder: Chat
data:
  carillon.json: "{\n  \"uid\": \"carillon\",\n  \"title\": \"Carillon\",\n  \"description\": \"Clusters, nodes and shards of Carillon. Each scrape job is one cluster.\",\n  \"tags\": [\n    \"carillon\"\n  ],\n  \"timezone\": \"browser\",\n  \"schemaVersion\": 39,\n  \"editable\": true,\n  \"refresh\": \"30s\",\n  \"time\": {\n    \"from\": \"now-1h\",\n    \"to\": \"now\"\n  },\n  \"templating\": {\n    \"list\": [\n      {\n        \"name\": \"datasource\",\n        \"label\": \"Prometheus\",\n        \"type\": \"datasource\",\n        \"query\": \"prometheus\",\n        \"current\": {}\n      },\n      {\n        \"name\": \"namespace\",\n        \"label\": \"Namespace\",\n        \"type\": \"query\",\n        \"datasource\": {\n          \"type\": \"prometheus\",\n          \"uid\": \"${datasource}\"\n        },\n        \"query\": {\n          \"query\": \"label_values(carillon_nodes_reachable, namespace)\",\n          \"refId\": \"namespace\"\n        },\n        \"refresh\": 2,\n        \"includeAll\": true,\n        \"multi\": true,\n        \"sort\": 1,\n        \"current\": {}\n      },\n      {\n        \"name\": \"job\",\n        \"label\": \"Cluster\",\n        \"type\": \"query\",\n        \"datasource\": {\n          \"type\": \"prometheus\",\n          \"uid\": \"${datasource}\"\n        },\n        \"query\": {\n          \"query\": \"label_values(carillon_nodes_reachable{namespace=~\\\"$namespace\\\"}, job)\",\n          \"refId\": \"job\"\n        },\n        \"refresh\": 2,\n        \"includeAll\": true,\n        \"multi\": true,\n        \"sort\": 1,\n        \"current\": {}\n      },\n      {\n        \"name\": \"pod\",\n        \"label\": \"Node\",\n        \"type\": \"query\",\n        \"datasource\": {\n          \"type\": \"prometheus\",\n          \"uid\": \"${datasource}\"\n        },\n        \"query\": {\n          \"query\": \"label_values(carillon_nodes_reachable{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\"}, pod)\",\n          \"refId\": \"pod\"\n        },\n        \"refresh\": 2,\n        \"includeAll\": true,\n        \"multi\": true,\n        \"sort\": 1,\n        \"current\": {}\n      }\n    ]\n  },\n  \"annotations\": {\n    \"list\": [\n      {\n        \"name\": \"Alerts\",\n        \"datasource\": {\n          \"type\": \"prometheus\",\n          \"uid\": \"${datasource}\"\n        },\n        \"enable\": true,\n        \"iconColor\": \"red\",\n        \"expr\": \"ALERTS{alertname=~\\\"Carillon.*\\\", alertstate=\\\"firing\\\", namespace=~\\\"$namespace\\\"}\",\n        \"titleFormat\": \"{{alertname}}\",\n        \"textFormat\": \"{{pod}}\"\n      }\n    ]\n  },\n  \"panels\": [\n    {\n      \"type\": \"row\",\n      \"id\": 1,\n      \"title\": \"Service\",\n      \"collapsed\": false,\n      \"gridPos\": {\n        \"h\": 1,\n        \"w\": 24,\n        \"x\": 0,\n        \"y\": 0\n      },\n      \"panels\": []\n    },\n    {\n      \"type\": \"stat\",\n      \"title\": \"Nodes\",\n      \"description\": \"Nodes that respond to Prometheus.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"sum(up{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\"})\",\n          \"legendFormat\": \"\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"short\",\n          \"min\": 0,\n          \"thresholds\": {\n            \"mode\": \"absolute\",\n            \"steps\": [\n              {\n                \"color\": \"green\",\n                \"value\": null\n              }\n            ]\n          },\n          \"color\": {\n            \"mode\": \"thresholds\"\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 4,\n        \"w\": 4,\n        \"x\": 0,\n        \"y\": 1\n      },\n      \"options\": {\n        \"reduceOptions\": {\n          \"calcs\": [\n            \"lastNotNull\"\n          ]\n        },\n        \"colorMode\": \"value\",\n        \"graphMode\": \"area\"\n      },\n      \"id\": 2\n    },\n    {\n      \"type\": \"stat\",\n      \"title\": \"Unreachable nodes\",\n      \"description\": \"Nodes that do not respond to Prometheus.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"count(up{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\"} == 0) or vector(0)\",\n          \"legendFormat\": \"\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"short\",\n          \"min\": 0,\n          \"thresholds\": {\n            \"mode\": \"absolute\",\n            \"steps\": [\n              {\n                \"color\": \"green\",\n                \"value\": null\n              },\n              {\n                \"color\": \"orange\",\n                \"value\": 1\n              },\n              {\n                \"color\": \"red\",\n                \"value\": 2\n              }\n            ]\n          },\n          \"color\": {\n            \"mode\": \"thresholds\"\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 4,\n        \"w\": 4,\n        \"x\": 4,\n        \"y\": 1\n      },\n      \"options\": {\n        \"reduceOptions\": {\n          \"calcs\": [\n            \"lastNotNull\"\n          ]\n        },\n        \"colorMode\": \"value\",\n        \"graphMode\": \"area\"\n      },\n      \"id\": 3\n    },\n    {\n      \"type\": \"stat\",\n      \"title\": \"Shards without a leader\",\n      \"description\": \"Median of what the nodes report. An election takes less than 2 seconds.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"quantile(0.5, carillon_shards_without_leader{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\"})\",\n          \"legendFormat\": \"\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"short\",\n          \"min\": 0,\n          \"thresholds\": {\n            \"mode\": \"absolute\",\n            \"steps\": [\n              {\n                \"color\": \"green\",\n                \"value\": null\n              },\n              {\n                \"color\": \"red\",\n                \"value\": 1\n              }\n            ]\n          },\n          \"color\": {\n            \"mode\": \"thresholds\"\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 4,\n        \"w\": 4,\n        \"x\": 8,\n        \"y\": 1\n      },\n      \"options\": {\n        \"reduceOptions\": {\n          \"calcs\": [\n            \"lastNotNull\"\n          ]\n        },\n        \"colorMode\": \"value\",\n        \"graphMode\": \"area\"\n      },\n      \"id\": 4\n    },\n    {\n      \"type\": \"stat\",\n      \"title\": \"Client streams\",\n      \"description\": \"Open Connect streams.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"sum(carillon_gateway_sessions{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\"})\",\n          \"legendFormat\": \"\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"short\",\n          \"min\": 0,\n          \"thresholds\": {\n            \"mode\": \"absolute\",\n            \"steps\": [\n              {\n                \"color\": \"green\",\n                \"value\": null\n              }\n            ]\n          },\n          \"color\": {\n            \"mode\": \"thresholds\"\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 4,\n        \"w\": 4,\n        \"x\": 12,\n        \"y\": 1\n      },\n      \"options\": {\n        \"reduceOptions\": {\n          \"calcs\": [\n            \"lastNotNull\"\n          ]\n        },\n        \"colorMode\": \"value\",\n        \"graphMode\": \"area\"\n      },\n      \"id\": 5\n    },\n    {\n      \"type\": \"stat\",\n      \"title\": \"Messages stored\",\n      \"description\": \"Messages stored per second.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"sum(rate(carillon_gateway_sends_total{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", outcome=\\\"stored\\\"}[$__rate_interval]))\",\n          \"legendFormat\": \"\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"reqps\",\n          \"min\": 0,\n          \"thresholds\": {\n            \"mode\": \"absolute\",\n            \"steps\": [\n              {\n                \"color\": \"green\",\n                \"value\": null\n              }\n            ]\n          },\n          \"color\": {\n            \"mode\": \"thresholds\"\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 4,\n        \"w\": 4,\n        \"x\": 16,\n        \"y\": 1\n      },\n      \"options\": {\n        \"reduceOptions\": {\n          \"calcs\": [\n            \"lastNotNull\"\n          ]\n        },\n        \"colorMode\": \"value\",\n        \"graphMode\": \"area\"\n      },\n      \"id\": 6\n    },\n    {\n      \"type\": \"stat\",\n      \"title\": \"Failed sends\",\n      \"description\": \"Share of the messages sent on streams.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"sum(rate(carillon_gateway_sends_total{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", outcome=\\\"failed\\\"}[$__rate_interval])) / sum(rate(carillon_gateway_sends_total{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\"}[$__rate_interval]))\",\n          \"legendFormat\": \"\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"percentunit\",\n          \"min\": 0,\n          \"thresholds\": {\n            \"mode\": \"absolute\",\n            \"steps\": [\n              {\n                \"color\": \"green\",\n                \"value\": null\n              },\n              {\n                \"color\": \"orange\",\n                \"value\": 0.001\n              },\n              {\n                \"color\": \"red\",\n                \"value\": 0.01\n              }\n            ]\n          },\n          \"color\": {\n            \"mode\": \"thresholds\"\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 4,\n        \"w\": 4,\n        \"x\": 20,\n        \"y\": 1\n      },\n      \"options\": {\n        \"reduceOptions\": {\n          \"calcs\": [\n            \"lastNotNull\"\n          ]\n        },\n        \"colorMode\": \"value\",\n        \"graphMode\": \"area\"\n      },\n      \"id\": 7\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Sends\",\n      \"description\": \"Messages sent on streams, by outcome. duplicate: a retry of a stored message.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"sum by (outcome) (rate(carillon_gateway_sends_total{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\"}[$__rate_interval]))\",\n          \"legendFormat\": \"{{outcome}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"reqps\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 30,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"normal\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 8,\n        \"x\": 0,\n        \"y\": 5\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 8\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Deliveries\",\n      \"description\": \"Inbox entries queued to client streams.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"sum by (pod) (rate(carillon_gateway_deliveries_total{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\"}[$__rate_interval]))\",\n          \"legendFormat\": \"{{pod}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"reqps\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 30,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"normal\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 8,\n        \"x\": 8,\n        \"y\": 5\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 9\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Calls\",\n      \"description\": \"Unary calls, by method.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"sum by (method) (rate(carillon_gateway_calls_total{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\"}[$__rate_interval]))\",\n          \"legendFormat\": \"{{method}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"reqps\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 30,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"normal\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 8,\n        \"x\": 16,\n        \"y\": 5\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 10\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Failed calls\",\n      \"description\": \"Unary calls with a status other than OK, by code.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"sum by (code) (rate(carillon_gateway_calls_total{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", code!=\\\"OK\\\"}[$__rate_interval]))\",\n          \"legendFormat\": \"{{code}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"reqps\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 10,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"none\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 8,\n        \"x\": 0,\n        \"y\": 13\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 11\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Streams ended by the server\",\n      \"description\": \"By reason.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"sum by (reason) (rate(carillon_gateway_disconnects_total{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\"}[$__rate_interval]))\",\n          \"legendFormat\": \"{{reason}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"reqps\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 10,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"none\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 8,\n        \"x\": 8,\n        \"y\": 13\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 12\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Resyncs\",\n      \"description\": \"Clients told to synchronise, by reason.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"sum by (reason) (rate(carillon_gateway_resyncs_total{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\"}[$__rate_interval]))\",\n          \"legendFormat\": \"{{reason}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"reqps\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 10,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"none\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 8,\n        \"x\": 16,\n        \"y\": 13\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 13\n    },\n    {\n      \"type\": \"row\",\n      \"id\": 14,\n      \"title\": \"Shards\",\n      \"collapsed\": false,\n      \"gridPos\": {\n        \"h\": 1,\n        \"w\": 24,\n        \"x\": 0,\n        \"y\": 21\n      },\n      \"panels\": []\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Leaders\",\n      \"description\": \"Shard leaders on each node.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"carillon_shard_leaders{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", pod=~\\\"$pod\\\"}\",\n          \"legendFormat\": \"{{pod}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"short\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 30,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"normal\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 8,\n        \"x\": 0,\n        \"y\": 22\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 15\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Replicas\",\n      \"description\": \"Replicas on each node.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"carillon_replicas{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", pod=~\\\"$pod\\\"}\",\n          \"legendFormat\": \"{{pod}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"short\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 30,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"normal\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 8,\n        \"x\": 8,\n        \"y\": 22\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 16\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Replication lag\",\n      \"description\": \"Lag of the slowest replica behind its leader on the node, in log entries.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"carillon_replication_lag_entries_max{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", pod=~\\\"$pod\\\"}\",\n          \"legendFormat\": \"{{pod}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"short\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 10,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"none\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 8,\n        \"x\": 16,\n        \"y\": 22\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 17\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Log entries proposed\",\n      \"description\": \"Raft log entries proposed by leaders on the node.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"rate(carillon_entries_proposed_total{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", pod=~\\\"$pod\\\"}[$__rate_interval])\",\n          \"legendFormat\": \"{{pod}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"reqps\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 10,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"none\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 8,\n        \"x\": 0,\n        \"y\": 30\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 18\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Commands per log entry\",\n      \"description\": \"Average. It rises under load.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"rate(carillon_commands_per_entry_sum{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", pod=~\\\"$pod\\\"}[$__rate_interval]) / rate(carillon_commands_per_entry_count{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", pod=~\\\"$pod\\\"}[$__rate_interval])\",\n          \"legendFormat\": \"{{pod}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"short\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 10,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"none\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 8,\n        \"x\": 8,\n        \"y\": 30\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 19\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Pending deliveries\",\n      \"description\": \"Messages stored by leaders on the node, but not yet in all inboxes.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"carillon_deliveries_pending{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", pod=~\\\"$pod\\\"}\",\n          \"legendFormat\": \"{{pod}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"short\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 10,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"none\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 8,\n        \"x\": 16,\n        \"y\": 30\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 20\n    },\n    {\n      \"type\": \"row\",\n      \"id\": 21,\n      \"title\": \"Nodes\",\n      \"collapsed\": false,\n      \"gridPos\": {\n        \"h\": 1,\n        \"w\": 24,\n        \"x\": 0,\n        \"y\": 38\n      },\n      \"panels\": []\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Client streams\",\n      \"description\": \"Open Connect streams.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"carillon_gateway_sessions{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", pod=~\\\"$pod\\\"}\",\n          \"legendFormat\": \"{{pod}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"short\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 30,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"normal\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 8,\n        \"x\": 0,\n        \"y\": 39\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 22\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Sent to clients\",\n      \"description\": \"Bytes written to client streams.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"rate(carillon_gateway_out_bytes_total{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", pod=~\\\"$pod\\\"}[$__rate_interval])\",\n          \"legendFormat\": \"{{pod}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"Bps\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 30,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"normal\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 8,\n        \"x\": 8,\n        \"y\": 39\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 23\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Operations in flight\",\n      \"description\": \"Client operations in flight on the node.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"carillon_operations_in_flight{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", pod=~\\\"$pod\\\"}\",\n          \"legendFormat\": \"{{pod}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"short\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 10,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"none\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 8,\n        \"x\": 16,\n        \"y\": 39\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 24\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Reachable nodes\",\n      \"description\": \"Nodes that each node can reach, itself included. In a healthy cluster all lines are equal.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"carillon_nodes_reachable{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", pod=~\\\"$pod\\\"}\",\n          \"legendFormat\": \"{{pod}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"short\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 10,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"none\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 8,\n        \"x\": 0,\n        \"y\": 47\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 25\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Append streams opened\",\n      \"description\": \"Streams to other replicas. The rate rises when links break.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"rate(carillon_append_streams_total{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", pod=~\\\"$pod\\\"}[$__rate_interval])\",\n          \"legendFormat\": \"{{pod}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"reqps\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 10,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"none\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 8,\n        \"x\": 8,\n        \"y\": 47\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 26\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Connections closed\",\n      \"description\": \"Connections closed at the connection limit or by the idle timeout, by port.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"sum by (pod, port) (rate(carillon_connections_refused_total{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", pod=~\\\"$pod\\\"}[$__rate_interval]))\",\n          \"legendFormat\": \"{{pod}} {{port}} connection limit\",\n          \"refId\": \"A\"\n        },\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"sum by (pod, port) (rate(carillon_connections_idle_closed_total{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", pod=~\\\"$pod\\\"}[$__rate_interval]))\",\n          \"legendFormat\": \"{{pod}} {{port}} idle\",\n          \"refId\": \"B\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"reqps\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 10,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"none\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 8,\n        \"x\": 16,\n        \"y\": 47\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 27\n    },\n    {\n      \"type\": \"row\",\n      \"id\": 28,\n      \"title\": \"Storage\",\n      \"collapsed\": false,\n      \"gridPos\": {\n        \"h\": 1,\n        \"w\": 24,\n        \"x\": 0,\n        \"y\": 55\n      },\n      \"panels\": []\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"State on disk\",\n      \"description\": \"Approximate size.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"carillon_state_bytes{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", pod=~\\\"$pod\\\"}\",\n          \"legendFormat\": \"{{pod}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"bytes\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 10,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"none\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 6,\n        \"x\": 0,\n        \"y\": 56\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 29\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Raft log on disk\",\n      \"description\": \"Log of all shards on the node.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"carillon_raft_log_bytes{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", pod=~\\\"$pod\\\"}\",\n          \"legendFormat\": \"{{pod}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"bytes\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 10,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"none\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 6,\n        \"x\": 6,\n        \"y\": 56\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 30\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Volume usage\",\n      \"description\": \"As measured by the kubelets.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"1 - kubelet_volume_stats_available_bytes{namespace=~\\\"$namespace\\\", persistentvolumeclaim=~\\\"(data|warm)-.+-[0-9]+\\\"} / kubelet_volume_stats_capacity_bytes{namespace=~\\\"$namespace\\\"}\",\n          \"legendFormat\": \"{{persistentvolumeclaim}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"percentunit\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 10,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"none\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 6,\n        \"x\": 12,\n        \"y\": 56\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 31\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Free disk space\",\n      \"description\": \"Below its reserve a node rejects messages.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"carillon_disk_free_bytes{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", pod=~\\\"$pod\\\"}\",\n          \"legendFormat\": \"{{pod}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"bytes\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 10,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"none\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 6,\n        \"x\": 18,\n        \"y\": 56\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 44\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"fsync duration\",\n      \"description\": \"Average for the Raft log. Each message waits for the fsyncs of a quorum.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"rate(carillon_log_fsync_seconds_total{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", pod=~\\\"$pod\\\"}[$__rate_interval]) / rate(carillon_log_fsyncs_total{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", pod=~\\\"$pod\\\"}[$__rate_interval])\",\n          \"legendFormat\": \"{{pod}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"s\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 10,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"none\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 8,\n        \"x\": 0,\n        \"y\": 64\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 32\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"fsyncs\",\n      \"description\": \"fsyncs of the Raft log.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"rate(carillon_log_fsyncs_total{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", pod=~\\\"$pod\\\"}[$__rate_interval])\",\n          \"legendFormat\": \"{{pod}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"ops\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 10,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"none\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 8,\n        \"x\": 8,\n        \"y\": 64\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 33\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Apply stalls\",\n      \"description\": \"Batches of log entries whose apply waited for a write stall to end.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"rate(carillon_apply_stalls_total{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", pod=~\\\"$pod\\\"}[$__rate_interval])\",\n          \"legendFormat\": \"{{pod}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"ops\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 10,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"none\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 8,\n        \"x\": 16,\n        \"y\": 64\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 34\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"State in memory\",\n      \"description\": \"Not flushed yet.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"carillon_memtable_bytes{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", pod=~\\\"$pod\\\"}\",\n          \"legendFormat\": \"{{pod}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"bytes\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 10,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"none\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 6,\n        \"x\": 0,\n        \"y\": 72\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 35\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Pending compaction\",\n      \"description\": \"State that compactions still have to rewrite.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"carillon_state_compaction_pending_bytes{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", pod=~\\\"$pod\\\"}\",\n          \"legendFormat\": \"{{pod}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"bytes\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 10,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"none\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 6,\n        \"x\": 6,\n        \"y\": 72\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 36\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Level 0 files\",\n      \"description\": \"State files that wait for their first compaction.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"carillon_state_level0_files{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", pod=~\\\"$pod\\\"}\",\n          \"legendFormat\": \"{{pod}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"short\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 10,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"none\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 6,\n        \"x\": 12,\n        \"y\": 72\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 37\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Write stalls\",\n      \"description\": \"Rate to which state writes are slowed down. 1 B/s means stopped.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"carillon_state_delayed_write_bytes_per_second{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", pod=~\\\"$pod\\\"} \u003e 0\",\n          \"legendFormat\": \"{{pod}} slowed to\",\n          \"refId\": \"A\"\n        },\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"carillon_state_writes_stopped{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", pod=~\\\"$pod\\\"} \u003e 0\",\n          \"legendFormat\": \"{{pod}} stopped\",\n          \"refId\": \"B\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"Bps\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 10,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"none\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 6,\n        \"x\": 18,\n        \"y\": 72\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 38\n    },\n    {\n      \"type\": \"row\",\n      \"id\": 39,\n      \"title\": \"Operator\",\n      \"collapsed\": false,\n      \"gridPos\": {\n        \"h\": 1,\n        \"w\": 24,\n        \"x\": 0,\n        \"y\": 80\n      },\n      \"panels\": []\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Leader\",\n      \"description\": \"1 for the operator that is the leader.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"carillon_operator_leader\",\n          \"legendFormat\": \"{{namespace}} {{pod}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"short\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 30,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"normal\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 6,\n        \"x\": 0,\n        \"y\": 81\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 40\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Reconciliations\",\n      \"description\": \"By outcome.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"sum by (outcome) (rate(carillon_operator_reconciles_total[$__rate_interval]))\",\n          \"legendFormat\": \"{{outcome}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"ops\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 30,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"normal\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 6,\n        \"x\": 6,\n        \"y\": 81\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 41\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Reconciliation duration\",\n      \"description\": \"99th percentile.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"histogram_quantile(0.99, sum by (le) (rate(carillon_operator_reconcile_duration_seconds_bucket[$__rate_interval])))\",\n          \"legendFormat\": \"\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"s\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 10,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"none\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 6,\n        \"x\": 12,\n        \"y\": 81\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 42\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Watch errors\",\n      \"description\": \"By kind of object.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"sum by (kind) (rate(carillon_operator_watch_failures_total[$__rate_interval]))\",\n          \"legendFormat\": \"{{kind}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"ops\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 10,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"none\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 6,\n        \"x\": 18,\n        \"y\": 81\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 43\n    }\n  ]\n}\n"
---
# Source: carillon/templates/rbac.yaml
# Cluster-wide, read-only: the zones of the Kubernetes nodes, and whether they exist.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: carillon-carillon-system-reader
  labels:
    app.kubernetes.io/name: carillon-operator
    app.kubernetes.io/instance: carillon
    app.kubernetes.io/component: operator
    app.kubernetes.io/part-of: carillon
    app.kubernetes.io/version: "0.3.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: carillon-0.3.0
rules:
  - apiGroups: [""]
    resources: [nodes]
    verbs: [get, list, watch]
---
# Source: carillon/templates/rbac.yaml
# ImClusters and their objects in all namespaces.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: carillon-carillon-system
  labels:
    app.kubernetes.io/name: carillon-operator
    app.kubernetes.io/instance: carillon
    app.kubernetes.io/component: operator
    app.kubernetes.io/part-of: carillon
    app.kubernetes.io/version: "0.3.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: carillon-0.3.0
rules:
  - apiGroups: [carillon.dev]
    resources: [imclusters, imbackupschedules]
    verbs: [get, list, watch]
  # Schedules create and purge backups.
  - apiGroups: [carillon.dev]
    resources: [imbackups]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [carillon.dev]
    resources: [imclusters/status, imbackups/status, imbackupschedules/status]
    verbs: [get, update, patch]
  # For owner references with blockOwnerDeletion.
  - apiGroups: [carillon.dev]
    resources: [imclusters/finalizers]
    verbs: [update]
  - apiGroups: [""]
    resources: [pods, persistentvolumeclaims]
    verbs: [get, list, watch, create, update, patch, delete]
  - apiGroups: [""]
    resources: [services, configmaps, secrets, serviceaccounts]
    verbs: [get, list, watch, create, update, patch, delete]
  - apiGroups: [policy]
    resources: [poddisruptionbudgets]
    verbs: [get, list, watch, create, update, patch, delete]
  - apiGroups: [networking.k8s.io]
    resources: [networkpolicies, ingresses]
    verbs: [get, list, watch, create, update, patch, delete]
  - apiGroups: [monitoring.coreos.com]
    resources: [podmonitors]
    verbs: [get, list, create, update, patch, delete]
  - apiGroups: [gateway.networking.k8s.io]
    resources: [httproutes, backendtlspolicies]
    verbs: [get, list, create, update, patch, delete]
  - apiGroups: [events.k8s.io]
    resources: [events]
    verbs: [create, patch]
---
# Source: carillon/templates/rbac.yaml
# Extends the built-in roles edit and view with the resources of Carillon.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: carillon-carillon-system-edit
  labels:
    app.kubernetes.io/name: carillon-operator
    app.kubernetes.io/instance: carillon
    app.kubernetes.io/component: operator
    app.kubernetes.io/part-of: carillon
    app.kubernetes.io/version: "0.3.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: carillon-0.3.0
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
rules:
  - apiGroups: [carillon.dev]
    resources: [imclusters, imclusters/scale, imbackups, imbackupschedules]
    verbs: [get, list, watch, create, update, patch, delete, deletecollection]
---
# Source: carillon/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: carillon-carillon-system-view
  labels:
    app.kubernetes.io/name: carillon-operator
    app.kubernetes.io/instance: carillon
    app.kubernetes.io/component: operator
    app.kubernetes.io/part-of: carillon
    app.kubernetes.io/version: "0.3.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: carillon-0.3.0
    rbac.authorization.k8s.io/aggregate-to-view: "true"
rules:
  - apiGroups: [carillon.dev]
    resources: [imclusters, imclusters/status, imclusters/scale, imbackups, imbackupschedules]
    verbs: [get, list, watch]
---
# Source: carillon/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: carillon-carillon-system-reader
  labels:
    app.kubernetes.io/name: carillon-operator
    app.kubernetes.io/instance: carillon
    app.kubernetes.io/component: operator
    app.kubernetes.io/part-of: carillon
    app.kubernetes.io/version: "0.3.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: carillon-0.3.0
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: carillon-carillon-system-reader
subjects:
  - kind: ServiceAccount
    name: chat-operator
    namespace: carillon-system
---
# Source: carillon/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: carillon-carillon-system
  labels:
    app.kubernetes.io/name: carillon-operator
    app.kubernetes.io/instance: carillon
    app.kubernetes.io/component: operator
    app.kubernetes.io/part-of: carillon
    app.kubernetes.io/version: "0.3.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: carillon-0.3.0
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: carillon-carillon-system
subjects:
  - kind: ServiceAccount
    name: chat-operator
    namespace: carillon-system
---
# Source: carillon/templates/rbac.yaml
# The Lease of the leader election.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: carillon-leader
  namespace: carillon-system
  labels:
    app.kubernetes.io/name: carillon-operator
    app.kubernetes.io/instance: carillon
    app.kubernetes.io/component: operator
    app.kubernetes.io/part-of: carillon
    app.kubernetes.io/version: "0.3.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: carillon-0.3.0
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [carillon-operator]
    verbs: [get, update]
  # A rule for create cannot have resource names.
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
---
# Source: carillon/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: carillon-leader
  namespace: carillon-system
  labels:
    app.kubernetes.io/name: carillon-operator
    app.kubernetes.io/instance: carillon
    app.kubernetes.io/component: operator
    app.kubernetes.io/part-of: carillon
    app.kubernetes.io/version: "0.3.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: carillon-0.3.0
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: carillon-leader
subjects:
  - kind: ServiceAccount
    name: chat-operator
    namespace: carillon-system
---
# Source: carillon/templates/service.yaml
apiVersion: v1
kind: Service
metadata:
  name: carillon
  namespace: carillon-system
  labels:
    app.kubernetes.io/name: carillon-operator
    app.kubernetes.io/instance: carillon
    app.kubernetes.io/component: operator
    app.kubernetes.io/part-of: carillon
    app.kubernetes.io/version: "0.3.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: carillon-0.3.0
spec:
  # Headless: Prometheus scrapes each replica.
  clusterIP: None
  selector:
    app.kubernetes.io/name: carillon-operator
    app.kubernetes.io/instance: carillon
  ports:
    - name: metrics
      port: 8080
      targetPort: metrics
---
# Source: carillon/templates/deployment.yaml
apiVersion: apps/v1
kind: Deployment
metadata:
  name: carillon
  namespace: carillon-system
  labels:
    app.kubernetes.io/name: carillon-operator
    app.kubernetes.io/instance: carillon
    app.kubernetes.io/component: operator
    app.kubernetes.io/part-of: carillon
    app.kubernetes.io/version: "0.3.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: carillon-0.3.0
spec:
  replicas: 2
  selector:
    matchLabels:
      app.kubernetes.io/name: carillon-operator
      app.kubernetes.io/instance: carillon
  strategy:
    rollingUpdate:
      maxUnavailable: 1
      maxSurge: 1
  template:
    metadata:
      labels:
        example.com/team: chat
        app.kubernetes.io/name: carillon-operator
        app.kubernetes.io/instance: carillon
        app.kubernetes.io/component: operator
        app.kubernetes.io/part-of: carillon
        app.kubernetes.io/version: "0.3.0"
        app.kubernetes.io/managed-by: Helm
        helm.sh/chart: carillon-0.3.0
      annotations:
        kubectl.kubernetes.io/default-container: operator
        example.com/team: chat
    spec:
      serviceAccountName: chat-operator
      imagePullSecrets:
        - name: registry
      priorityClassName: system-cluster-critical
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      # On SIGTERM the operator releases its Lease.
      terminationGracePeriodSeconds: 15
      containers:
        - name: operator
          image: registry.example.com/carillon-operator@sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef
          imagePullPolicy: Always
          args:
            - --lease-duration-seconds=15
            - --max-concurrent-rollouts=3
            - --log=info,carillon_operator=debug
            - --log-format=text
          env:
            - name: CARILLON_OPERATOR_IDENTITY
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: CARILLON_OPERATOR_LEASE_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: CARILLON_OPERATOR_IMAGE_REPOSITORY
              value: "registry.example.com/carillon-node"
            - name: CARILLON_OPERATOR_IMAGE_DIGESTS
              value: "0.3.0=sha256:0000000000000000000000000000000000000000000000000000000000000000,0.3.1=sha256:1111111111111111111111111111111111111111111111111111111111111111"
          ports:
            - name: metrics
              containerPort: 8080
          # Also fails when watches are stale: a restart creates new ones.
          livenessProbe:
            httpGet:
              path: /healthz
              port: metrics
            periodSeconds: 20
            timeoutSeconds: 5
            failureThreshold: 3
          # Ready once all watches have their initial state.
          readinessProbe:
            httpGet:
              path: /readyz
              port: metrics
            periodSeconds: 5
            timeoutSeconds: 5
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          resources:
            limits:
              memory: 256Mi
            requests:
              cpu: 20m
              memory: 48Mi
      # Place the replicas on different Kubernetes nodes.
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: carillon-operator
              app.kubernetes.io/instance: carillon
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: carillon-operator
              app.kubernetes.io/instance: carillon
      nodeSelector:
        kubernetes.io/os: linux
      tolerations:
        - key: infrastructure
          operator: Exists
      affinity:
        nodeAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - preference:
              matchExpressions:
              - key: infrastructure
                operator: Exists
            weight: 1
---
# Source: carillon/templates/monitoring.yaml
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: carillon
  namespace: carillon-system
  labels:
    app.kubernetes.io/name: carillon-operator
    app.kubernetes.io/instance: carillon
    app.kubernetes.io/component: operator
    app.kubernetes.io/part-of: carillon
    app.kubernetes.io/version: "0.3.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: carillon-0.3.0
    release: prometheus
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: carillon-operator
      app.kubernetes.io/instance: carillon
  podMetricsEndpoints:
    - port: metrics
      path: /metrics
      interval: 15s
---
# Source: carillon/templates/monitoring.yaml
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: carillon
  namespace: carillon-system
  labels:
    app.kubernetes.io/name: carillon-operator
    app.kubernetes.io/instance: carillon
    app.kubernetes.io/component: operator
    app.kubernetes.io/part-of: carillon
    app.kubernetes.io/version: "0.3.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: carillon-0.3.0
    release: prometheus
spec:
  groups:
    - name: carillon-service
      rules:
      - alert: CarillonHighSendErrorRate
        annotations:
          description: Nodes reject messages or do not store them in time. Clients keep
            these messages and retry.
          runbook_url: https://git.example.com/carillon/blob/main/docs/runbooks/CarillonHighSendErrorRate.md
          summary: '{{ $value | humanizePercentage }} of the messages sent to {{ $labels.job
            }} in {{ $labels.namespace }} fail'
        expr: |
          sum by (namespace, job) (rate(carillon_gateway_sends_total{outcome="failed"}[5m]))
            / sum by (namespace, job) (rate(carillon_gateway_sends_total[5m])) > 0.01
          and sum by (namespace, job) (rate(carillon_gateway_sends_total{outcome="failed"}[5m])) > 0.05
        for: 3m
        labels:
          severity: critical
      - alert: CarillonHighCallErrorRate
        annotations:
          description: The calls fail because of the server, not because of the clients.
          runbook_url: https://git.example.com/carillon/blob/main/docs/runbooks/CarillonHighCallErrorRate.md
          summary: '{{ $value | humanizePercentage }} of the calls to {{ $labels.job }}
            in {{ $labels.namespace }} fail'
        expr: |
          sum by (namespace, job) (rate(carillon_gateway_calls_total{code=~"UNAVAILABLE|DEADLINE_EXCEEDED|INTERNAL|UNKNOWN|DATA_LOSS|RESOURCE_EXHAUSTED"}[5m]))
            / sum by (namespace, job) (rate(carillon_gateway_calls_total[5m])) > 0.02
          and sum by (namespace, job) (rate(carillon_gateway_calls_total{code=~"UNAVAILABLE|DEADLINE_EXCEEDED|INTERNAL|UNKNOWN|DATA_LOSS|RESOURCE_EXHAUSTED"}[5m])) > 0.05
        for: 5m
        labels:
          severity: critical
      - alert: CarillonShardsWithoutLeader
        annotations:
          description: Clients can neither read nor write the conversations of these shards.
          runbook_url: https://git.example.com/carillon/blob/main/docs/runbooks/CarillonShardsWithoutLeader.md
          summary: '{{ $value }} shards of {{ $labels.job }} in {{ $labels.namespace }}
            have no leader'
        expr: |
          quantile by (namespace, job) (0.5, carillon_shards_without_leader) > 0
        for: 3m
        labels:
          severity: critical
      - alert: CarillonDeliveryBacklog
        annotations:
          description: Recipients do not see these messages yet. No message is lost.
          runbook_url: https://git.example.com/carillon/blob/main/docs/runbooks/CarillonDeliveryBacklog.md
          summary: '{{ $labels.pod }} in {{ $labels.namespace }} has {{ $value }} stored
            messages that are not in all inboxes'
        expr: min_over_time(carillon_deliveries_pending[10m]) > 5000
        for: 5m
        labels:
          severity: critical
      - alert: CarillonArchiveLagging
        annotations:
          description: If all nodes were lost now, the changes of this period would be
            lost too.
          runbook_url: https://git.example.com/carillon/blob/main/docs/runbooks/CarillonArchiveLagging.md
          summary: the log archive of {{ $labels.job }} in {{ $labels.namespace }} lags
            by {{ $value | humanizeDuration }}
        expr: max by (namespace, job) (carillon_archive_lag_seconds) > 60
        for: 2m
        labels:
          severity: warning
      - alert: CarillonStandbyLagging
        annotations:
          description: If the standby were promoted now, it would lack the changes of
            this period.
          runbook_url: https://git.example.com/carillon/blob/main/docs/runbooks/CarillonStandbyLagging.md
          summary: the standby {{ $labels.job }} in {{ $labels.namespace }} lags by {{
            $value | humanizeDuration }}
        expr: max by (namespace, job) (carillon_standby_lag_seconds) > 60
        for: 5m
        labels:
          severity: warning
      - alert: CarillonWebhookBacklog
        annotations:
          description: Users get no push notifications. No event is lost.
          runbook_url: https://git.example.com/carillon/blob/main/docs/runbooks/CarillonWebhookBacklog.md
          summary: events of {{ $labels.job }} in {{ $labels.namespace }} have waited
            {{ $value | humanizeDuration }} for the application backend
        expr: max by (namespace, job) (carillon_webhook_lag_seconds) > 300
        for: 1m
        labels:
          severity: warning
    - name: carillon-nodes
      rules:
      - alert: CarillonNodeDown
        annotations:
          description: If the other nodes cannot reach it either, they mark it lost after
            10 minutes and rebuild its replicas.
          runbook_url: https://git.example.com/carillon/blob/main/docs/runbooks/CarillonNodeDown.md
          summary: '{{ $labels.pod }} in {{ $labels.namespace }} does not respond to Prometheus'
        expr: |
          up == 0
          and on (namespace, job) count by (namespace, job) (max_over_time(carillon_nodes_reachable[1h]))
        for: 5m
        labels:
          severity: warning
      - alert: CarillonMultipleNodesDown
        annotations:
          description: Shards with two of their three replicas on these nodes have no
            quorum.
          runbook_url: https://git.example.com/carillon/blob/main/docs/runbooks/CarillonMultipleNodesDown.md
          summary: '{{ $value }} nodes of {{ $labels.job }} in {{ $labels.namespace }}
            do not respond to Prometheus'
        expr: |
          (count by (namespace, job) (up == 0) >= 2)
          and on (namespace, job) count by (namespace, job) (max_over_time(carillon_nodes_reachable[1h]))
        for: 1m
        labels:
          severity: critical
      - alert: CarillonNodePartitioned
        annotations:
          description: The network between the nodes is partitioned, or nodes reject each
            other's certificates.
          runbook_url: https://git.example.com/carillon/blob/main/docs/runbooks/CarillonNodePartitioned.md
          summary: '{{ $labels.pod }} in {{ $labels.namespace }} reaches only {{ $value
            }} nodes, but other nodes reach more'
        expr: |
          carillon_nodes_reachable
            < on (namespace, job) group_left () max by (namespace, job) (carillon_nodes_reachable)
        for: 5m
        labels:
          severity: warning
      - alert: CarillonNodeCrashLooping
        annotations:
          description: The process exits, runs out of memory, or fails its health checks.
          runbook_url: https://git.example.com/carillon/blob/main/docs/runbooks/CarillonNodeCrashLooping.md
          summary: '{{ $labels.pod }} in {{ $labels.namespace }} restarted more than 3
            times within an hour'
        expr: resets(carillon_log_fsyncs_total[1h]) > 3
        labels:
          severity: warning
      - alert: CarillonCertificateExpiring
        annotations:
          description: Nodes and clients reject an expired certificate. This one should
            have been renewed already.
          runbook_url: https://git.example.com/carillon/blob/main/docs/runbooks/CarillonCertificateExpiring.md
          summary: a certificate of {{ $labels.pod }} in {{ $labels.namespace }} expires
            in {{ $value | humanizeDuration }}
        expr: carillon_certificate_expiry_timestamp_seconds - time() < 7 * 86400 and carillon_certificate_expiry_timestamp_seconds
          > 0
        for: 1h
        labels:
          severity: warning
      - alert: CarillonCredentialReloadFailed
        annotations:
          description: The node keeps using the previous ones until they expire.
          runbook_url: https://git.example.com/carillon/blob/main/docs/runbooks/CarillonCredentialReloadFailed.md
          summary: '{{ $labels.pod }} in {{ $labels.namespace }} cannot load its new certificates
            or keys'
        expr: increase(carillon_credential_reload_failures_total[15m]) > 0
        for: 5m
        labels:
          severity: warning
      - alert: CarillonReplicaLagging
        annotations:
          description: Until the replica catches up, its shard tolerates one node failure
            less.
          runbook_url: https://git.example.com/carillon/blob/main/docs/runbooks/CarillonReplicaLagging.md
          summary: a replica lags {{ $value }} log entries behind its leader on {{ $labels.pod
            }} in {{ $labels.namespace }}
        expr: min_over_time(carillon_replication_lag_entries_max[5m]) > 10000
        for: 10m
        labels:
          severity: warning
    - name: carillon-storage
      rules:
      - alert: CarillonVolumeFillingUp
        annotations:
          description: A node with a full volume rejects messages. Its shards continue
            on the other replicas.
          runbook_url: https://git.example.com/carillon/blob/main/docs/runbooks/CarillonVolumeFillingUp.md
          summary: the volume {{ $labels.persistentvolumeclaim }} in {{ $labels.namespace
            }} has {{ $value | humanizePercentage }} free space
        expr: |
          kubelet_volume_stats_available_bytes{persistentvolumeclaim=~"(data|warm)-.+-[0-9]+"}
            / kubelet_volume_stats_capacity_bytes < 0.15
          and on (namespace) count by (namespace) (carillon_state_bytes)
        for: 10m
        labels:
          severity: warning
      - alert: CarillonDiskPressure
        annotations:
          description: The node rejects messages until it has free space, and transfers
            its leaders to other nodes.
          runbook_url: https://git.example.com/carillon/blob/main/docs/runbooks/CarillonDiskPressure.md
          summary: the disk of {{ $labels.pod }} in {{ $labels.namespace }} is nearly
            full
        expr: carillon_disk_pressure > 0
        for: 1m
        labels:
          severity: critical
      - alert: CarillonSearchIndexLagging
        annotations:
          description: Searches in the shards that this node leads miss messages, and
            report that they are incomplete.
          runbook_url: https://git.example.com/carillon/blob/main/docs/runbooks/CarillonSearchIndexLagging.md
          summary: the search index of {{ $labels.pod }} in {{ $labels.namespace }} lags
            by {{ $value | humanizeDuration }}
        expr: carillon_search_index_lag_seconds > 60
        for: 10m
        labels:
          severity: warning
      - alert: CarillonClockJump
        annotations:
          description: The cluster follows them within minutes, and then deletes expiring
            messages. If the new time is wrong, correct the clocks at once.
          runbook_url: https://git.example.com/carillon/blob/main/docs/runbooks/CarillonClockJump.md
          summary: most clocks of {{ $labels.job }} in {{ $labels.namespace }} have jumped
        expr: avg by (namespace, job) (carillon_clock_skewed) > 0.5
        for: 15s
        labels:
          severity: critical
      - alert: CarillonClockSkew
        annotations:
          description: The node transfers its leaders to other nodes, and runs no timers
            until its clock is right.
          runbook_url: https://git.example.com/carillon/blob/main/docs/runbooks/CarillonClockSkew.md
          summary: the clock of {{ $labels.pod }} in {{ $labels.namespace }} is skewed
        expr: carillon_clock_skewed > 0
        for: 30s
        labels:
          severity: warning
      - alert: CarillonClockDrift
        annotations:
          description: Users notice nothing yet. Check the time synchronization of the
            machines.
          runbook_url: https://git.example.com/carillon/blob/main/docs/runbooks/CarillonClockDrift.md
          summary: the clock of {{ $labels.pod }} in {{ $labels.namespace }} differs from
            other clocks
        expr: carillon_clock_warning > 0 unless carillon_clock_skewed > 0
        for: 10m
        labels:
          severity: warning
      - alert: CarillonHighFsyncDuration
        annotations:
          description: Each message waits for the fsyncs of a quorum.
          runbook_url: https://git.example.com/carillon/blob/main/docs/runbooks/CarillonHighFsyncDuration.md
          summary: an fsync on {{ $labels.pod }} in {{ $labels.namespace }} takes {{ $value
            | humanizeDuration }}
        expr: |
          rate(carillon_log_fsync_seconds_total[5m])
            / (rate(carillon_log_fsyncs_total[5m]) > 0) > 0.1
        for: 10m
        labels:
          severity: warning
      - alert: CarillonWriteStall
        annotations:
          description: The disk is too slow for flushes and compactions, so the node does
            not apply log entries.
          runbook_url: https://git.example.com/carillon/blob/main/docs/runbooks/CarillonWriteStall.md
          summary: '{{ $labels.pod }} in {{ $labels.namespace }} cannot write its state'
        expr: min_over_time(carillon_state_writes_stopped[1m]) > 0
        for: 2m
        labels:
          severity: critical
      - alert: CarillonApplyStalls
        annotations:
          description: Clients send more than the disk can write. Messages are slow, and
            fail if this continues.
          runbook_url: https://git.example.com/carillon/blob/main/docs/runbooks/CarillonApplyStalls.md
          summary: '{{ $labels.pod }} in {{ $labels.namespace }} delays applying log entries
            {{ $value | humanize }} times per second'
        expr: rate(carillon_apply_stalls_total[5m]) > 1
        for: 15m
        labels:
          severity: warning
    - name: carillon-clients
      rules:
      - alert: CarillonConnectionLimitReached
        annotations:
          description: The node closes new connections. The rejected clients try other
            nodes.
          runbook_url: https://git.example.com/carillon/blob/main/docs/runbooks/CarillonConnectionLimitReached.md
          summary: '{{ $labels.pod }} in {{ $labels.namespace }} has reached its connection
            limit'
        expr: increase(carillon_connections_refused_total{port="client"}[5m]) > 0
        for: 5m
        labels:
          severity: warning
      - alert: CarillonNodeOverloaded
        annotations:
          description: To keep accepting messages, it rejects new connections, new streams
            and perhaps reads. Clients try other nodes.
          runbook_url: https://git.example.com/carillon/blob/main/docs/runbooks/CarillonNodeOverloaded.md
          summary: '{{ $labels.pod }} in {{ $labels.namespace }} is overloaded'
        expr: min_over_time(carillon_overload_level[2m]) > 0
        for: 1m
        labels:
          severity: warning
      - alert: CarillonOperationBacklog
        annotations:
          description: Clients send more than the shards can process, or a shard has no
            leader.
          runbook_url: https://git.example.com/carillon/blob/main/docs/runbooks/CarillonOperationBacklog.md
          summary: '{{ $value }} client operations are in flight on {{ $labels.pod }}
            in {{ $labels.namespace }}'
        expr: min_over_time(carillon_operations_in_flight[2m]) > 4096
        for: 3m
        labels:
          severity: warning
      - alert: CarillonSlowConsumers
        annotations:
          description: Each minute these clients miss pushed messages and synchronise
            instead, which adds load.
          runbook_url: https://git.example.com/carillon/blob/main/docs/runbooks/CarillonSlowConsumers.md
          summary: a tenth or more of the clients of {{ $labels.job }} in {{ $labels.namespace
            }} read too slowly
        expr: |
          sum by (namespace, job) (rate(carillon_gateway_resyncs_total{reason="slow_consumer"}[10m]))
            > 0.1 * sum by (namespace, job) (carillon_gateway_sessions) / 60
          and sum by (namespace, job) (carillon_gateway_sessions) > 10
        for: 15m
        labels:
          severity: warning
    - name: carillon-operator
      rules:
      - alert: CarillonOperatorWithoutLeader
        annotations:
          description: Clusters keep serving clients, but nothing is scaled, upgraded
            or replaced.
          runbook_url: https://git.example.com/carillon/blob/main/docs/runbooks/CarillonOperatorWithoutLeader.md
          summary: the operator {{ $labels.job }} in {{ $labels.namespace }} has no leader
        expr: |
          (max by (namespace, job) (carillon_operator_leader)
            or 0 * max by (namespace, job) (max_over_time(carillon_operator_leader[6h]))) < 1
        for: 3m
        labels:
          severity: warning
      - alert: CarillonOperatorReconcileErrors
        annotations:
          description: The operator retries, but changes to clusters are not made.
          runbook_url: https://git.example.com/carillon/blob/main/docs/runbooks/CarillonOperatorReconcileErrors.md
          summary: '{{ $value | humanizePercentage }} of the reconciliations of the operator
            {{ $labels.job }} in {{ $labels.namespace }} fail'
        expr: |
          sum by (namespace, job) (rate(carillon_operator_reconciles_total{outcome="error"}[10m]))
            / sum by (namespace, job) (rate(carillon_operator_reconciles_total[10m])) > 0.5
        for: 15m
        labels:
          severity: warning
      - alert: CarillonClusterNotReady
        annotations:
          description: For 30 minutes the operator has not brought the cluster into the
            state that its spec describes.
          runbook_url: https://git.example.com/carillon/blob/main/docs/runbooks/CarillonClusterNotReady.md
          summary: 'the ImCluster {{ $labels.cluster }} in {{ $labels.cluster_namespace
            }} is not Ready: {{ $labels.reason }}'
        expr: max by (namespace, cluster_namespace, cluster, reason) (carillon_operator_cluster_not_ready)
          > 0
        for: 30m
        labels:
          severity: warning
      - alert: CarillonBackupFailing
        annotations:
          description: A restore would lose the changes since the last complete backup.
          runbook_url: https://git.example.com/carillon/blob/main/docs/runbooks/CarillonBackupFailing.md
          summary: 'the ImBackupSchedule {{ $labels.schedule }} in {{ $labels.cluster_namespace
            }} makes no backups: {{ $labels.reason }}'
        expr: max by (namespace, cluster_namespace, schedule, reason) (carillon_operator_backup_schedule_not_ready)
          > 0
        for: 5m
        labels:
          severity: warning
      - alert: CarillonOperatorWatchErrors
        annotations:
          description: The operator notices changes to these objects late or not at all.
          runbook_url: https://git.example.com/carillon/blob/main/docs/runbooks/CarillonOperatorWatchErrors.md
          summary: the operator {{ $labels.job }} in {{ $labels.namespace }} cannot watch
            objects of the kind {{ $labels.kind }}
        expr: sum by (namespace, job, kind) (rate(carillon_operator_watch_failures_total[5m]))
          > 0.02
        for: 15m
        labels:
          severity: warning
---
# Source: carillon/templates/monitoring.yaml
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: carillon
  namespace: carillon-system
  labels:
    app.kubernetes.io/name: carillon-operator
    app.kubernetes.io/instance: carillon
    app.kubernetes.io/component: operator
    app.kubernetes.io/part-of: carillon
    app.kubernetes.io/version: "0.3.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: carillon-0.3.0
    release: prometheus
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: carillon-operator
      app.kubernetes.io/instance: carillon
  endpoints:
    - port: metrics
      path: /metrics
      interval: 15s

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
    app.kubernetes.io/version: "0.0.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: carillon-0.0.0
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
    app.kubernetes.io/version: "0.0.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: carillon-0.0.0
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
    app.kubernetes.io/version: "0.0.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: carillon-0.0.0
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
    app.kubernetes.io/version: "0.0.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: carillon-0.0.0
    grafana_dashboard: "1"
  annotations:
    grafana_folder: Chat
data:
  carillon.json: "{\n  \"uid\": \"carillon\",\n  \"title\": \"Carillon\",\n  \"description\": \"Clusters, nodes and shards of Carillon. Each scrape job is one cluster.\",\n  \"tags\": [\n    \"carillon\"\n  ],\n  \"timezone\": \"browser\",\n  \"schemaVersion\": 39,\n  \"editable\": true,\n  \"refresh\": \"30s\",\n  \"time\": {\n    \"from\": \"now-1h\",\n    \"to\": \"now\"\n  },\n  \"templating\": {\n    \"list\": [\n      {\n        \"name\": \"datasource\",\n        \"label\": \"Prometheus\",\n        \"type\": \"datasource\",\n        \"query\": \"prometheus\",\n        \"current\": {}\n      },\n      {\n        \"name\": \"namespace\",\n        \"label\": \"Namespace\",\n        \"type\": \"query\",\n        \"datasource\": {\n          \"type\": \"prometheus\",\n          \"uid\": \"${datasource}\"\n        },\n        \"query\": {\n          \"query\": \"label_values(carillon_nodes_reachable, namespace)\",\n          \"refId\": \"namespace\"\n        },\n        \"refresh\": 2,\n        \"includeAll\": true,\n        \"multi\": true,\n        \"sort\": 1,\n        \"current\": {}\n      },\n      {\n        \"name\": \"job\",\n        \"label\": \"Cluster\",\n        \"type\": \"query\",\n        \"datasource\": {\n          \"type\": \"prometheus\",\n          \"uid\": \"${datasource}\"\n        },\n        \"query\": {\n          \"query\": \"label_values(carillon_nodes_reachable{namespace=~\\\"$namespace\\\"}, job)\",\n          \"refId\": \"job\"\n        },\n        \"refresh\": 2,\n        \"includeAll\": true,\n        \"multi\": true,\n        \"sort\": 1,\n        \"current\": {}\n      },\n      {\n        \"name\": \"pod\",\n        \"label\": \"Node\",\n        \"type\": \"query\",\n        \"datasource\": {\n          \"type\": \"prometheus\",\n          \"uid\": \"${datasource}\"\n        },\n        \"query\": {\n          \"query\": \"label_values(carillon_nodes_reachable{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\"}, pod)\",\n          \"refId\": \"pod\"\n        },\n        \"refresh\": 2,\n        \"includeAll\": true,\n        \"multi\": true,\n        \"sort\": 1,\n        \"current\": {}\n      }\n    ]\n  },\n  \"annotations\": {\n    \"list\": [\n      {\n        \"name\": \"Alerts\",\n        \"datasource\": {\n          \"type\": \"prometheus\",\n          \"uid\": \"${datasource}\"\n        },\n        \"enable\": true,\n        \"iconColor\": \"red\",\n        \"expr\": \"ALERTS{alertname=~\\\"Carillon.*\\\", alertstate=\\\"firing\\\", namespace=~\\\"$namespace\\\"}\",\n        \"titleFormat\": \"{{alertname}}\",\n        \"textFormat\": \"{{pod}}\"\n      }\n    ]\n  },\n  \"panels\": [\n    {\n      \"type\": \"row\",\n      \"id\": 1,\n      \"title\": \"Service\",\n      \"collapsed\": false,\n      \"gridPos\": {\n        \"h\": 1,\n        \"w\": 24,\n        \"x\": 0,\n        \"y\": 0\n      },\n      \"panels\": []\n    },\n    {\n      \"type\": \"stat\",\n      \"title\": \"Nodes\",\n      \"description\": \"Nodes that respond to Prometheus.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"sum(up{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\"})\",\n          \"legendFormat\": \"\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"short\",\n          \"min\": 0,\n          \"thresholds\": {\n            \"mode\": \"absolute\",\n            \"steps\": [\n              {\n                \"color\": \"green\",\n                \"value\": null\n              }\n            ]\n          },\n          \"color\": {\n            \"mode\": \"thresholds\"\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 4,\n        \"w\": 4,\n        \"x\": 0,\n        \"y\": 1\n      },\n      \"options\": {\n        \"reduceOptions\": {\n          \"calcs\": [\n            \"lastNotNull\"\n          ]\n        },\n        \"colorMode\": \"value\",\n        \"graphMode\": \"area\"\n      },\n      \"id\": 2\n    },\n    {\n      \"type\": \"stat\",\n      \"title\": \"Unreachable nodes\",\n      \"description\": \"Nodes that do not respond to Prometheus.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"count(up{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\"} == 0) or vector(0)\",\n          \"legendFormat\": \"\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"short\",\n          \"min\": 0,\n          \"thresholds\": {\n            \"mode\": \"absolute\",\n            \"steps\": [\n              {\n                \"color\": \"green\",\n                \"value\": null\n              },\n              {\n                \"color\": \"orange\",\n                \"value\": 1\n              },\n              {\n                \"color\": \"red\",\n                \"value\": 2\n              }\n            ]\n          },\n          \"color\": {\n            \"mode\": \"thresholds\"\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 4,\n        \"w\": 4,\n        \"x\": 4,\n        \"y\": 1\n      },\n      \"options\": {\n        \"reduceOptions\": {\n          \"calcs\": [\n            \"lastNotNull\"\n          ]\n        },\n        \"colorMode\": \"value\",\n        \"graphMode\": \"area\"\n      },\n      \"id\": 3\n    },\n    {\n      \"type\": \"stat\",\n      \"title\": \"Problems\",\n      \"description\": \"Warnings and critical problems. Without a diagnosis the number is unknown.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"sum(max by (namespace, job, kind, severity) (carillon_problems{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", severity!=\\\"info\\\"} and on (namespace, job, instance) (carillon_diagnosis_nodes{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\"} == on (namespace, job) group_left () max by (namespace, job) (carillon_diagnosis_nodes{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\"})))) or 0 * max(carillon_diagnosis_nodes{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\"} \u003e 0)\",\n          \"legendFormat\": \"\",\n          \"refId\": \"A\",\n          \"instant\": true\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"short\",\n          \"min\": 0,\n          \"thresholds\": {\n            \"mode\": \"absolute\",\n            \"steps\": [\n              {\n                \"color\": \"orange\",\n                \"value\": null\n              },\n              {\n                \"color\": \"green\",\n                \"value\": 0\n              },\n              {\n                \"color\": \"red\",\n                \"value\": 1\n              }\n            ]\n          },\n          \"color\": {\n            \"mode\": \"thresholds\"\n          },\n          \"noValue\": \"unknown\"\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 4,\n        \"w\": 4,\n        \"x\": 8,\n        \"y\": 1\n      },\n      \"options\": {\n        \"reduceOptions\": {\n          \"calcs\": [\n            \"lastNotNull\"\n          ]\n        },\n        \"colorMode\": \"value\",\n        \"graphMode\": \"none\"\n      },\n      \"id\": 4\n    },\n    {\n      \"type\": \"stat\",\n      \"title\": \"Client streams\",\n      \"description\": \"Open Connect streams.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"sum(carillon_gateway_sessions{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\"})\",\n          \"legendFormat\": \"\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"short\",\n          \"min\": 0,\n          \"thresholds\": {\n            \"mode\": \"absolute\",\n            \"steps\": [\n              {\n                \"color\": \"green\",\n                \"value\": null\n              }\n            ]\n          },\n          \"color\": {\n            \"mode\": \"thresholds\"\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 4,\n        \"w\": 4,\n        \"x\": 12,\n        \"y\": 1\n      },\n      \"options\": {\n        \"reduceOptions\": {\n          \"calcs\": [\n            \"lastNotNull\"\n          ]\n        },\n        \"colorMode\": \"value\",\n        \"graphMode\": \"area\"\n      },\n      \"id\": 5\n    },\n    {\n      \"type\": \"stat\",\n      \"title\": \"Messages stored\",\n      \"description\": \"Messages stored per second.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"sum(rate(carillon_gateway_sends_total{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", outcome=\\\"stored\\\"}[$__rate_interval]))\",\n          \"legendFormat\": \"\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"reqps\",\n          \"min\": 0,\n          \"thresholds\": {\n            \"mode\": \"absolute\",\n            \"steps\": [\n              {\n                \"color\": \"green\",\n                \"value\": null\n              }\n            ]\n          },\n          \"color\": {\n            \"mode\": \"thresholds\"\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 4,\n        \"w\": 4,\n        \"x\": 16,\n        \"y\": 1\n      },\n      \"options\": {\n        \"reduceOptions\": {\n          \"calcs\": [\n            \"lastNotNull\"\n          ]\n        },\n        \"colorMode\": \"value\",\n        \"graphMode\": \"area\"\n      },\n      \"id\": 6\n    },\n    {\n      \"type\": \"stat\",\n      \"title\": \"Failed sends\",\n      \"description\": \"Share of the valid messages that the cluster could not store.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"sum(rate(carillon_gateway_sends_total{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", outcome=\\\"failed\\\"}[$__rate_interval])) / sum(rate(carillon_gateway_sends_total{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", outcome!=\\\"rejected\\\"}[$__rate_interval]))\",\n          \"legendFormat\": \"\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"percentunit\",\n          \"min\": 0,\n          \"thresholds\": {\n            \"mode\": \"absolute\",\n            \"steps\": [\n              {\n                \"color\": \"green\",\n                \"value\": null\n              },\n              {\n                \"color\": \"orange\",\n                \"value\": 0.001\n              },\n              {\n                \"color\": \"red\",\n                \"value\": 0.01\n              }\n            ]\n          },\n          \"color\": {\n            \"mode\": \"thresholds\"\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 4,\n        \"w\": 4,\n        \"x\": 20,\n        \"y\": 1\n      },\n      \"options\": {\n        \"reduceOptions\": {\n          \"calcs\": [\n            \"lastNotNull\"\n          ]\n        },\n        \"colorMode\": \"value\",\n        \"graphMode\": \"area\"\n      },\n      \"id\": 7\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Problems by kind\",\n      \"description\": \"The diagnosis that most nodes have answered. carillon admin status has the details.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"max by (namespace, job, kind, severity) (carillon_problems{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\"} and on (namespace, job, instance) (carillon_diagnosis_nodes{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\"} == on (namespace, job) group_left () max by (namespace, job) (carillon_diagnosis_nodes{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\"})))\",\n          \"legendFormat\": \"{{job}} {{kind}} ({{severity}})\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"short\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 10,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"none\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 8,\n        \"x\": 0,\n        \"y\": 5\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 45\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Nodes in the diagnosis\",\n      \"description\": \"Nodes that have answered the diagnosing node. Several lines for one cluster mean a partition.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"carillon_diagnosis_nodes{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\"} \u003e 0\",\n          \"legendFormat\": \"{{pod}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"short\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 10,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"none\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 8,\n        \"x\": 8,\n        \"y\": 5\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 46\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Burn rates\",\n      \"description\": \"Use of the error budgets over an hour. At 1 a budget lasts for 30 days. Needs the rules of the alerts.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"carillon:slo_burn_rate{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", window=\\\"1h\\\"}\",\n          \"legendFormat\": \"{{job}} {{slo}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"short\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 10,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"none\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 8,\n        \"x\": 16,\n        \"y\": 5\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 47\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Sends\",\n      \"description\": \"Messages of all transports, by outcome. duplicate: a retry of a stored message. rejected: the client must change something. failed: the cluster could not store it.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"sum by (outcome) (rate(carillon_gateway_sends_total{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\"}[$__rate_interval]))\",\n          \"legendFormat\": \"{{outcome}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"reqps\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 30,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"normal\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 8,\n        \"x\": 0,\n        \"y\": 13\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 8\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Deliveries\",\n      \"description\": \"Inbox entries queued to client streams.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"sum by (pod) (rate(carillon_gateway_deliveries_total{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\"}[$__rate_interval]))\",\n          \"legendFormat\": \"{{pod}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"reqps\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 30,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"normal\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 8,\n        \"x\": 8,\n        \"y\": 13\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 9\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Calls\",\n      \"description\": \"Unary calls, by method.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"sum by (method) (rate(carillon_gateway_calls_total{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\"}[$__rate_interval]))\",\n          \"legendFormat\": \"{{method}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"reqps\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 30,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"normal\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 8,\n        \"x\": 16,\n        \"y\": 13\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 10\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Failed calls\",\n      \"description\": \"Unary calls with a status other than OK, by code.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"sum by (code) (rate(carillon_gateway_calls_total{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", code!=\\\"OK\\\"}[$__rate_interval]))\",\n          \"legendFormat\": \"{{code}}\",\n          \"refId\": \"A\"\n        },\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"sum(rate(carillon_gateway_calls_failed_total{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\"}[$__rate_interval]))\",\n          \"legendFormat\": \"caused by the cluster\",\n          \"refId\": \"B\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"reqps\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 10,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"none\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 8,\n        \"x\": 0,\n        \"y\": 21\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 11\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Streams ended by the server\",\n      \"description\": \"By reason.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"sum by (reason) (rate(carillon_gateway_disconnects_total{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\"}[$__rate_interval]))\",\n          \"legendFormat\": \"{{reason}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"reqps\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 10,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"none\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 8,\n        \"x\": 8,\n        \"y\": 21\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 12\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Resyncs\",\n      \"description\": \"Clients told to synchronise, by reason.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"sum by (reason) (rate(carillon_gateway_resyncs_total{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\"}[$__rate_interval]))\",\n          \"legendFormat\": \"{{reason}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"reqps\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 10,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"none\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 8,\n        \"x\": 16,\n        \"y\": 21\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 13\n    },\n    {\n      \"type\": \"row\",\n      \"id\": 48,\n      \"title\": \"Latency\",\n      \"collapsed\": false,\n      \"gridPos\": {\n        \"h\": 1,\n        \"w\": 24,\n        \"x\": 0,\n        \"y\": 29\n      },\n      \"panels\": []\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Send latency\",\n      \"description\": \"From the receipt of a message to its acknowledgement.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"histogram_quantile(0.5, sum by (le) (rate(carillon_gateway_send_duration_seconds_bucket{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\"}[$__rate_interval])))\",\n          \"legendFormat\": \"median\",\n          \"refId\": \"A\"\n        },\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"histogram_quantile(0.99, sum by (le) (rate(carillon_gateway_send_duration_seconds_bucket{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\"}[$__rate_interval])))\",\n          \"legendFormat\": \"99th percentile\",\n          \"refId\": \"B\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"s\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 10,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"none\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 6,\n        \"x\": 0,\n        \"y\": 30\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 49\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Delivery latency\",\n      \"description\": \"From the proposal of a message until it is queued to a recipient's streams. Without large groups and rooms.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"histogram_quantile(0.5, sum by (le) (rate(carillon_gateway_delivery_duration_seconds_bucket{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\"}[$__rate_interval])))\",\n          \"legendFormat\": \"median\",\n          \"refId\": \"A\"\n        },\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"histogram_quantile(0.99, sum by (le) (rate(carillon_gateway_delivery_duration_seconds_bucket{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\"}[$__rate_interval])))\",\n          \"legendFormat\": \"99th percentile\",\n          \"refId\": \"B\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"s\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 10,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"none\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 6,\n        \"x\": 6,\n        \"y\": 30\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 50\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Call latency\",\n      \"description\": \"99th percentile of the successful unary calls, by method. Without the wait of Sync.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"histogram_quantile(0.99, sum by (le, method) (rate(carillon_gateway_call_duration_seconds_bucket{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\"}[$__rate_interval])))\",\n          \"legendFormat\": \"{{method}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"s\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 10,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"none\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 6,\n        \"x\": 12,\n        \"y\": 30\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 51\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Commit latency\",\n      \"description\": \"99th percentile of the time from the proposal of a log entry until its leader has applied it.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"histogram_quantile(0.99, sum by (le, pod) (rate(carillon_commit_duration_seconds_bucket{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", pod=~\\\"$pod\\\"}[$__rate_interval])))\",\n          \"legendFormat\": \"{{pod}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"s\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 10,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"none\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 6,\n        \"x\": 18,\n        \"y\": 30\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 52\n    },\n    {\n      \"type\": \"row\",\n      \"id\": 14,\n      \"title\": \"Shards\",\n      \"collapsed\": false,\n      \"gridPos\": {\n        \"h\": 1,\n        \"w\": 24,\n        \"x\": 0,\n        \"y\": 38\n      },\n      \"panels\": []\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Leaders\",\n      \"description\": \"Shard leaders on each node.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"carillon_shard_leaders{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", pod=~\\\"$pod\\\"}\",\n          \"legendFormat\": \"{{pod}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"short\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 30,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"normal\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 6,\n        \"x\": 0,\n        \"y\": 39\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 15\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Leader changes\",\n      \"description\": \"Elections and transfers that each node has won in 5 minutes. A stable cluster has none.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"increase(carillon_leader_changes_total{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", pod=~\\\"$pod\\\"}[5m])\",\n          \"legendFormat\": \"{{pod}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"short\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 30,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"normal\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 6,\n        \"x\": 6,\n        \"y\": 39\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 78\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Replicas\",\n      \"description\": \"Replicas on each node.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"carillon_replicas{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", pod=~\\\"$pod\\\"}\",\n          \"legendFormat\": \"{{pod}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"short\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 30,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"normal\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 6,\n        \"x\": 12,\n        \"y\": 39\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 16\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Replication lag\",\n      \"description\": \"Lag of the slowest replica behind its leader on the node, in log entries.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"carillon_replication_lag_entries_max{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", pod=~\\\"$pod\\\"}\",\n          \"legendFormat\": \"{{pod}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"short\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 10,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"none\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 6,\n        \"x\": 18,\n        \"y\": 39\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 17\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Log entries proposed\",\n      \"description\": \"Raft log entries proposed by leaders on the node.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"rate(carillon_entries_proposed_total{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", pod=~\\\"$pod\\\"}[$__rate_interval])\",\n          \"legendFormat\": \"{{pod}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"reqps\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 10,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"none\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 6,\n        \"x\": 0,\n        \"y\": 47\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 18\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Commands per log entry\",\n      \"description\": \"Average. It rises under load.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"rate(carillon_commands_per_entry_sum{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", pod=~\\\"$pod\\\"}[$__rate_interval]) / rate(carillon_commands_per_entry_count{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", pod=~\\\"$pod\\\"}[$__rate_interval])\",\n          \"legendFormat\": \"{{pod}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"short\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 10,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"none\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 6,\n        \"x\": 6,\n        \"y\": 47\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 19\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Pending deliveries\",\n      \"description\": \"Messages stored by leaders on the node, but not yet in all inboxes.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"carillon_deliveries_pending{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", pod=~\\\"$pod\\\"}\",\n          \"legendFormat\": \"{{pod}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"short\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 10,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"none\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 6,\n        \"x\": 12,\n        \"y\": 47\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 20\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Shards without a leader\",\n      \"description\": \"As far as each node knows. An election takes less than 2 seconds.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"carillon_shards_without_leader{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", pod=~\\\"$pod\\\"}\",\n          \"legendFormat\": \"{{pod}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"short\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 10,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"none\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 6,\n        \"x\": 18,\n        \"y\": 47\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 53\n    },\n    {\n      \"type\": \"row\",\n      \"id\": 21,\n      \"title\": \"Nodes\",\n      \"collapsed\": false,\n      \"gridPos\": {\n        \"h\": 1,\n        \"w\": 24,\n        \"x\": 0,\n        \"y\": 55\n      },\n      \"panels\": []\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Client streams\",\n      \"description\": \"Open Connect streams.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"carillon_gateway_sessions{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", pod=~\\\"$pod\\\"}\",\n          \"legendFormat\": \"{{pod}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"short\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 30,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"normal\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 8,\n        \"x\": 0,\n        \"y\": 56\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 22\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Sent to clients\",\n      \"description\": \"Bytes written to client streams.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"rate(carillon_gateway_out_bytes_total{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", pod=~\\\"$pod\\\"}[$__rate_interval])\",\n          \"legendFormat\": \"{{pod}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"Bps\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 30,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"normal\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 8,\n        \"x\": 8,\n        \"y\": 56\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 23\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Operations in flight\",\n      \"description\": \"Client operations in flight on the node.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"carillon_operations_in_flight{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", pod=~\\\"$pod\\\"}\",\n          \"legendFormat\": \"{{pod}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"short\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 10,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"none\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 8,\n        \"x\": 16,\n        \"y\": 56\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 24\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Reachable nodes\",\n      \"description\": \"Nodes that each node can reach, itself included. In a healthy cluster all lines are equal.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"carillon_nodes_reachable{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", pod=~\\\"$pod\\\"}\",\n          \"legendFormat\": \"{{pod}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"short\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 10,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"none\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 8,\n        \"x\": 0,\n        \"y\": 64\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 25\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Append streams opened\",\n      \"description\": \"Streams to other replicas. The rate rises when links break.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"rate(carillon_append_streams_total{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", pod=~\\\"$pod\\\"}[$__rate_interval])\",\n          \"legendFormat\": \"{{pod}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"reqps\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 10,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"none\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 8,\n        \"x\": 8,\n        \"y\": 64\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 26\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Connections closed\",\n      \"description\": \"Connections closed at the connection limit or by the idle timeout, by port.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"sum by (pod, port) (rate(carillon_connections_refused_total{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", pod=~\\\"$pod\\\"}[$__rate_interval]))\",\n          \"legendFormat\": \"{{pod}} {{port}} connection limit\",\n          \"refId\": \"A\"\n        },\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"sum by (pod, port) (rate(carillon_connections_idle_closed_total{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", pod=~\\\"$pod\\\"}[$__rate_interval]))\",\n          \"legendFormat\": \"{{pod}} {{port}} idle\",\n          \"refId\": \"B\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"reqps\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 10,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"none\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 8,\n        \"x\": 16,\n        \"y\": 64\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 27\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Overload level\",\n      \"description\": \"1: the node rejects new connections and streams. 2: also reads.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"carillon_overload_level{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", pod=~\\\"$pod\\\"}\",\n          \"legendFormat\": \"{{pod}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"short\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 10,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"none\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 6,\n        \"x\": 0,\n        \"y\": 72\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 54\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Clock offset\",\n      \"description\": \"Difference between the wall clock and the cluster time.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"carillon_clock_offset_seconds{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", pod=~\\\"$pod\\\"}\",\n          \"legendFormat\": \"{{pod}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"s\",\n          \"custom\": {\n            \"fillOpacity\": 10,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"none\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 6,\n        \"x\": 6,\n        \"y\": 72\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 55\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Certificate expiry\",\n      \"description\": \"Time until the first certificate of the node expires.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"(carillon_certificate_expiry_timestamp_seconds{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", pod=~\\\"$pod\\\"} \u003e 0) - time()\",\n          \"legendFormat\": \"{{pod}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"s\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 10,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"none\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 6,\n        \"x\": 12,\n        \"y\": 72\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 56\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Failed credential reloads\",\n      \"description\": \"Reloads of certificates or keys that failed since the start.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"carillon_credential_reload_failures_total{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", pod=~\\\"$pod\\\"}\",\n          \"legendFormat\": \"{{pod}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"short\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 10,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"none\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 6,\n        \"x\": 18,\n        \"y\": 72\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 57\n    },\n    {\n      \"type\": \"row\",\n      \"id\": 28,\n      \"title\": \"Storage\",\n      \"collapsed\": false,\n      \"gridPos\": {\n        \"h\": 1,\n        \"w\": 24,\n        \"x\": 0,\n        \"y\": 80\n      },\n      \"panels\": []\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"State on disk\",\n      \"description\": \"Approximate size.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"carillon_state_bytes{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", pod=~\\\"$pod\\\"}\",\n          \"legendFormat\": \"{{pod}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"bytes\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 10,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"none\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 6,\n        \"x\": 0,\n        \"y\": 81\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 29\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Raft log on disk\",\n      \"description\": \"Log of all shards on the node.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"carillon_raft_log_bytes{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", pod=~\\\"$pod\\\"}\",\n          \"legendFormat\": \"{{pod}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"bytes\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 10,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"none\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 6,\n        \"x\": 6,\n        \"y\": 81\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 30\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Volume usage\",\n      \"description\": \"As measured by the kubelets.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"1 - kubelet_volume_stats_available_bytes{namespace=~\\\"$namespace\\\", persistentvolumeclaim=~\\\"(data|warm)-.+-[0-9]+\\\"} / kubelet_volume_stats_capacity_bytes{namespace=~\\\"$namespace\\\"}\",\n          \"legendFormat\": \"{{persistentvolumeclaim}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"percentunit\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 10,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"none\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 6,\n        \"x\": 12,\n        \"y\": 81\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 31\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Free disk space\",\n      \"description\": \"Below its reserve a node rejects messages.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"carillon_disk_free_bytes{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", pod=~\\\"$pod\\\"}\",\n          \"legendFormat\": \"{{pod}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"bytes\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 10,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"none\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 6,\n        \"x\": 18,\n        \"y\": 81\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 44\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"fsync duration\",\n      \"description\": \"Of the Raft log. Each message waits for the fsyncs of a quorum.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"rate(carillon_log_fsync_duration_seconds_sum{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", pod=~\\\"$pod\\\"}[$__rate_interval]) / rate(carillon_log_fsync_duration_seconds_count{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", pod=~\\\"$pod\\\"}[$__rate_interval])\",\n          \"legendFormat\": \"{{pod}} average\",\n          \"refId\": \"A\"\n        },\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"histogram_quantile(0.99, sum by (le, pod) (rate(carillon_log_fsync_duration_seconds_bucket{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", pod=~\\\"$pod\\\"}[$__rate_interval])))\",\n          \"legendFormat\": \"{{pod}} 99th percentile\",\n          \"refId\": \"B\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"s\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 10,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"none\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 8,\n        \"x\": 0,\n        \"y\": 89\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 32\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"fsyncs\",\n      \"description\": \"fsyncs of the Raft log.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"rate(carillon_log_fsync_duration_seconds_count{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", pod=~\\\"$pod\\\"}[$__rate_interval])\",\n          \"legendFormat\": \"{{pod}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"ops\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 10,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"none\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 8,\n        \"x\": 8,\n        \"y\": 89\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 33\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Apply stalls\",\n      \"description\": \"Batches of log entries whose apply waited for a write stall to end.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"rate(carillon_apply_stalls_total{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", pod=~\\\"$pod\\\"}[$__rate_interval])\",\n          \"legendFormat\": \"{{pod}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"ops\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 10,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"none\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 8,\n        \"x\": 16,\n        \"y\": 89\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 34\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"State in memory\",\n      \"description\": \"Not flushed yet.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"carillon_memtable_bytes{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", pod=~\\\"$pod\\\"}\",\n          \"legendFormat\": \"{{pod}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"bytes\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 10,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"none\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 6,\n        \"x\": 0,\n        \"y\": 97\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 35\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Pending compaction\",\n      \"description\": \"State that compactions still have to rewrite.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"carillon_state_compaction_pending_bytes{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", pod=~\\\"$pod\\\"}\",\n          \"legendFormat\": \"{{pod}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"bytes\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 10,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"none\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 6,\n        \"x\": 6,\n        \"y\": 97\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 36\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Level 0 files\",\n      \"description\": \"State files that wait for their first compaction.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"carillon_state_level0_files{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", pod=~\\\"$pod\\\"}\",\n          \"legendFormat\": \"{{pod}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"short\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 10,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"none\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 6,\n        \"x\": 12,\n        \"y\": 97\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 37\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Write stalls\",\n      \"description\": \"Rate to which state writes are slowed down. 1 B/s means stopped.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"carillon_state_delayed_write_bytes_per_second{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", pod=~\\\"$pod\\\"} \u003e 0\",\n          \"legendFormat\": \"{{pod}} slowed to\",\n          \"refId\": \"A\"\n        },\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"carillon_state_writes_stopped{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", pod=~\\\"$pod\\\"} \u003e 0\",\n          \"legendFormat\": \"{{pod}} stopped\",\n          \"refId\": \"B\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"Bps\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 10,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"none\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 6,\n        \"x\": 18,\n        \"y\": 97\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 38\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Cache misses\",\n      \"description\": \"Lookups that read a table file.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"rate(carillon_state_cache_misses_total{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", pod=~\\\"$pod\\\"}[$__rate_interval])\",\n          \"legendFormat\": \"{{pod}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"ops\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 10,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"none\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 12,\n        \"x\": 0,\n        \"y\": 105\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 79\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Read duration, p99\",\n      \"description\": \"Duration of the lookups that read a table file.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"histogram_quantile(0.99, sum by (pod, le) (rate(carillon_state_read_duration_seconds_bucket{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", pod=~\\\"$pod\\\"}[$__rate_interval])))\",\n          \"legendFormat\": \"{{pod}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"s\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 10,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"none\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 12,\n        \"x\": 12,\n        \"y\": 105\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 80\n    },\n    {\n      \"type\": \"row\",\n      \"id\": 58,\n      \"title\": \"Background work\",\n      \"collapsed\": false,\n      \"gridPos\": {\n        \"h\": 1,\n        \"w\": 24,\n        \"x\": 0,\n        \"y\": 113\n      },\n      \"panels\": []\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Archive and standby lag\",\n      \"description\": \"Age of the last checkpoint in the log archive, and of the state of a standby.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"carillon_archive_lag_seconds{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", pod=~\\\"$pod\\\"}\",\n          \"legendFormat\": \"{{pod}} archive\",\n          \"refId\": \"A\"\n        },\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"carillon_standby_lag_seconds{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", pod=~\\\"$pod\\\"}\",\n          \"legendFormat\": \"{{pod}} standby\",\n          \"refId\": \"B\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"s\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 10,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"none\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 6,\n        \"x\": 0,\n        \"y\": 114\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 59\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Search index lag\",\n      \"description\": \"Age of the oldest message that waits for the index.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"carillon_search_index_lag_seconds{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", pod=~\\\"$pod\\\"}\",\n          \"legendFormat\": \"{{pod}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"s\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 10,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"none\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 6,\n        \"x\": 6,\n        \"y\": 114\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 60\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Webhook lag\",\n      \"description\": \"Age of the oldest event that the application backend has not accepted.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"carillon_webhook_lag_seconds{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", pod=~\\\"$pod\\\"}\",\n          \"legendFormat\": \"{{pod}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"s\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 10,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"none\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 6,\n        \"x\": 12,\n        \"y\": 114\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 61\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Cold tier errors\",\n      \"description\": \"Failed reads and uploads, and damaged blocks.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"rate(carillon_cold_read_failures_total{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", pod=~\\\"$pod\\\"}[$__rate_interval])\",\n          \"legendFormat\": \"{{pod}} reads\",\n          \"refId\": \"A\"\n        },\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"rate(carillon_cold_upload_failures_total{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", pod=~\\\"$pod\\\"}[$__rate_interval])\",\n          \"legendFormat\": \"{{pod}} uploads\",\n          \"refId\": \"B\"\n        },\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"rate(carillon_cold_blocks_damaged_total{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", pod=~\\\"$pod\\\"}[$__rate_interval])\",\n          \"legendFormat\": \"{{pod}} damaged\",\n          \"refId\": \"C\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"ops\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 10,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"none\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 6,\n        \"x\": 18,\n        \"y\": 114\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 62\n    },\n    {\n      \"type\": \"row\",\n      \"id\": 65,\n      \"title\": \"Notifications\",\n      \"collapsed\": false,\n      \"gridPos\": {\n        \"h\": 1,\n        \"w\": 24,\n        \"x\": 0,\n        \"y\": 122\n      },\n      \"panels\": []\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Notifications sent\",\n      \"description\": \"Attempts, by transport and outcome. unavailable: the node retries. rejected: the notification is lost. unregistered: the target is deleted.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"sum by (transport, outcome) (rate(carillon_notifications_sent_total{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\"}[$__rate_interval]))\",\n          \"legendFormat\": \"{{transport}} {{outcome}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"reqps\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 30,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"normal\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 8,\n        \"x\": 0,\n        \"y\": 123\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 66\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Notifications postponed\",\n      \"description\": \"Notifications that were postponed without an attempt, by reason.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"sum by (reason) (rate(carillon_notifications_postponed_total{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\"}[$__rate_interval]))\",\n          \"legendFormat\": \"{{reason}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"reqps\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 30,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"normal\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 8,\n        \"x\": 8,\n        \"y\": 123\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 67\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Notification lag\",\n      \"description\": \"How long the oldest due notification has waited for its node.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"carillon_notifications_lag_seconds{namespace=~\\\"$namespace\\\", job=~\\\"$job\\\", pod=~\\\"$pod\\\"}\",\n          \"legendFormat\": \"{{pod}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"s\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 10,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"none\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 8,\n        \"x\": 16,\n        \"y\": 123\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 68\n    },\n    {\n      \"type\": \"row\",\n      \"id\": 39,\n      \"title\": \"Operator\",\n      \"collapsed\": false,\n      \"gridPos\": {\n        \"h\": 1,\n        \"w\": 24,\n        \"x\": 0,\n        \"y\": 131\n      },\n      \"panels\": []\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Leader\",\n      \"description\": \"1 for the operator that is the leader.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"carillon_operator_leader\",\n          \"legendFormat\": \"{{namespace}} {{pod}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"short\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 30,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"normal\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 6,\n        \"x\": 0,\n        \"y\": 132\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 40\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Reconciliations\",\n      \"description\": \"By outcome.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"sum by (outcome) (rate(carillon_operator_reconciles_total[$__rate_interval]))\",\n          \"legendFormat\": \"{{outcome}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"ops\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 30,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"normal\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 6,\n        \"x\": 6,\n        \"y\": 132\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 41\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Reconciliation duration\",\n      \"description\": \"99th percentile.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"histogram_quantile(0.99, sum by (le) (rate(carillon_operator_reconcile_duration_seconds_bucket[$__rate_interval])))\",\n          \"legendFormat\": \"\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"s\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 10,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"none\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 6,\n        \"x\": 12,\n        \"y\": 132\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 42\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Watch errors\",\n      \"description\": \"By kind of object.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"sum by (kind) (rate(carillon_operator_watch_failures_total[$__rate_interval]))\",\n          \"legendFormat\": \"{{kind}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"ops\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 10,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"none\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 6,\n        \"x\": 18,\n        \"y\": 132\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 43\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Clusters that are not Ready\",\n      \"description\": \"By reason, and the hibernated ones.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"carillon_operator_cluster_not_ready \u003e 0\",\n          \"legendFormat\": \"{{cluster_namespace}}/{{cluster}} {{reason}}\",\n          \"refId\": \"A\"\n        },\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"carillon_operator_cluster_hibernated \u003e 0\",\n          \"legendFormat\": \"{{cluster_namespace}}/{{cluster}} Hibernated\",\n          \"refId\": \"B\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"short\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 10,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"none\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 12,\n        \"x\": 0,\n        \"y\": 140\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 63\n    },\n    {\n      \"type\": \"timeseries\",\n      \"title\": \"Failing backup schedules\",\n      \"description\": \"By reason.\",\n      \"datasource\": {\n        \"type\": \"prometheus\",\n        \"uid\": \"${datasource}\"\n      },\n      \"targets\": [\n        {\n          \"datasource\": {\n            \"type\": \"prometheus\",\n            \"uid\": \"${datasource}\"\n          },\n          \"expr\": \"carillon_operator_backup_schedule_not_ready \u003e 0\",\n          \"legendFormat\": \"{{cluster_namespace}}/{{schedule}} {{reason}}\",\n          \"refId\": \"A\"\n        }\n      ],\n      \"fieldConfig\": {\n        \"defaults\": {\n          \"unit\": \"short\",\n          \"min\": 0,\n          \"custom\": {\n            \"fillOpacity\": 10,\n            \"showPoints\": \"never\",\n            \"stacking\": {\n              \"mode\": \"none\"\n            }\n          }\n        },\n        \"overrides\": []\n      },\n      \"gridPos\": {\n        \"h\": 8,\n        \"w\": 12,\n        \"x\": 12,\n        \"y\": 140\n      },\n      \"options\": {\n        \"legend\": {\n          \"displayMode\": \"list\",\n          \"placement\": \"bottom\"\n        },\n        \"tooltip\": {\n          \"mode\": \"multi\",\n          \"sort\": \"desc\"\n        }\n      },\n      \"id\": 64\n    }\n  ]\n}\n"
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
    app.kubernetes.io/version: "0.0.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: carillon-0.0.0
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
    app.kubernetes.io/version: "0.0.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: carillon-0.0.0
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
  - apiGroups: [carillon.dev]
    resources: [imshards]
    verbs: [get, list, watch, create, patch, delete]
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
    resources: [httproutes, grpcroutes, backendtlspolicies]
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
    app.kubernetes.io/version: "0.0.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: carillon-0.0.0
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
    app.kubernetes.io/version: "0.0.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: carillon-0.0.0
    rbac.authorization.k8s.io/aggregate-to-view: "true"
rules:
  - apiGroups: [carillon.dev]
    resources: [imclusters, imclusters/status, imclusters/scale, imbackups, imbackupschedules, imshards]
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
    app.kubernetes.io/version: "0.0.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: carillon-0.0.0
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
    app.kubernetes.io/version: "0.0.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: carillon-0.0.0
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
    app.kubernetes.io/version: "0.0.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: carillon-0.0.0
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
    app.kubernetes.io/version: "0.0.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: carillon-0.0.0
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
    app.kubernetes.io/version: "0.0.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: carillon-0.0.0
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
    app.kubernetes.io/version: "0.0.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: carillon-0.0.0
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
        app.kubernetes.io/version: "0.0.0"
        app.kubernetes.io/managed-by: Helm
        helm.sh/chart: carillon-0.0.0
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
    app.kubernetes.io/version: "0.0.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: carillon-0.0.0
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
    app.kubernetes.io/version: "0.0.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: carillon-0.0.0
    release: prometheus
spec:
  groups:
    - name: carillon-problems
      rules:
      - expr: |
          max by (namespace, job) (label_replace(
            label_join(max_over_time(carillon_operator_cluster_hibernated[10m]), "job", "/", "cluster_namespace", "cluster"),
            "namespace", "$1", "cluster_namespace", "(.*)"))
        record: carillon:hibernated
      - expr: |
          max by (namespace, job, kind, severity) (
            carillon_problems{severity!="info"} and on (namespace, job, instance) (
              carillon_diagnosis_nodes == on (namespace, job) group_left () max by (namespace, job) (carillon_diagnosis_nodes)))
          or (carillon:problems
            and on (namespace, job) max_over_time(carillon_diagnosis_nodes[3m]) > 0
            unless on (namespace, job) carillon_diagnosis_nodes > 0
            unless on (namespace, job) carillon:hibernated)
        record: carillon:problems
      - alert: CarillonClusterNotStarted
        annotations:
          description: Run carillon admin status. It names the affected nodes and shards,
            and says what to do.
          runbook_url: https://git.example.com/carillon/blob/main/docs/operate/runbooks/Carillon{{
            $labels.kind }}.md
          summary: '{{ $labels.job }} in {{ $labels.namespace }} has the problem {{ $labels.kind
            }}'
        expr: carillon:problems{kind="ClusterNotStarted"}
        for: 10m
      - alert: CarillonShardUnavailable
        annotations:
          description: Run carillon admin status. It names the affected nodes and shards,
            and says what to do.
          runbook_url: https://git.example.com/carillon/blob/main/docs/operate/runbooks/Carillon{{
            $labels.kind }}.md
          summary: '{{ $labels.job }} in {{ $labels.namespace }} has the problem {{ $labels.kind
            }}'
        expr: carillon:problems{kind="ShardUnavailable"}
        for: 1m
      - alert: CarillonMetaGroupUnavailable
        annotations:
          description: Run carillon admin status. It names the affected nodes and shards,
            and says what to do.
          runbook_url: https://git.example.com/carillon/blob/main/docs/operate/runbooks/Carillon{{
            $labels.kind }}.md
          summary: '{{ $labels.job }} in {{ $labels.namespace }} has the problem {{ $labels.kind
            }}'
        expr: carillon:problems{kind="MetaGroupUnavailable"}
        for: 1m
      - alert: CarillonShardUnderReplicated
        annotations:
          description: Run carillon admin status. It names the affected nodes and shards,
            and says what to do.
          runbook_url: https://git.example.com/carillon/blob/main/docs/operate/runbooks/Carillon{{
            $labels.kind }}.md
          summary: '{{ $labels.job }} in {{ $labels.namespace }} has the problem {{ $labels.kind
            }}'
        expr: carillon:problems{kind="ShardUnderReplicated"}
        for: 15m
      - alert: CarillonNodeDown
        annotations:
          description: Run carillon admin status. It names the affected nodes and shards,
            and says what to do.
          runbook_url: https://git.example.com/carillon/blob/main/docs/operate/runbooks/Carillon{{
            $labels.kind }}.md
          summary: '{{ $labels.job }} in {{ $labels.namespace }} has the problem {{ $labels.kind
            }}'
        expr: carillon:problems{kind="NodeDown"}
        for: 5m
      - alert: CarillonNodeLost
        annotations:
          description: Run carillon admin status. It names the affected nodes and shards,
            and says what to do.
          runbook_url: https://git.example.com/carillon/blob/main/docs/operate/runbooks/Carillon{{
            $labels.kind }}.md
          summary: '{{ $labels.job }} in {{ $labels.namespace }} has the problem {{ $labels.kind
            }}'
        expr: carillon:problems{kind="NodeLost"}
        for: 5m
      - alert: CarillonNodePartitioned
        annotations:
          description: Run carillon admin status. It names the affected nodes and shards,
            and says what to do.
          runbook_url: https://git.example.com/carillon/blob/main/docs/operate/runbooks/Carillon{{
            $labels.kind }}.md
          summary: '{{ $labels.job }} in {{ $labels.namespace }} has the problem {{ $labels.kind
            }}'
        expr: carillon:problems{kind="NodePartitioned"}
        for: 5m
      - alert: CarillonNodeOverloaded
        annotations:
          description: Run carillon admin status. It names the affected nodes and shards,
            and says what to do.
          runbook_url: https://git.example.com/carillon/blob/main/docs/operate/runbooks/Carillon{{
            $labels.kind }}.md
          summary: '{{ $labels.job }} in {{ $labels.namespace }} has the problem {{ $labels.kind
            }}'
        expr: carillon:problems{kind="NodeOverloaded"}
        for: 3m
      - alert: CarillonDiskStalled
        annotations:
          description: Run carillon admin status. It names the affected nodes and shards,
            and says what to do.
          runbook_url: https://git.example.com/carillon/blob/main/docs/operate/runbooks/Carillon{{
            $labels.kind }}.md
          summary: '{{ $labels.job }} in {{ $labels.namespace }} has the problem {{ $labels.kind
            }}'
        expr: carillon:problems{kind="DiskStalled"}
        for: 30s
      - alert: CarillonDiskPressure
        annotations:
          description: Run carillon admin status. It names the affected nodes and shards,
            and says what to do.
          runbook_url: https://git.example.com/carillon/blob/main/docs/operate/runbooks/Carillon{{
            $labels.kind }}.md
          summary: '{{ $labels.job }} in {{ $labels.namespace }} has the problem {{ $labels.kind
            }}'
        expr: carillon:problems{kind="DiskPressure"}
        for: 1m
      - alert: CarillonDiskFillingUp
        annotations:
          description: Run carillon admin status. It names the affected nodes and shards,
            and says what to do.
          runbook_url: https://git.example.com/carillon/blob/main/docs/operate/runbooks/Carillon{{
            $labels.kind }}.md
          summary: '{{ $labels.job }} in {{ $labels.namespace }} has the problem {{ $labels.kind
            }}'
        expr: carillon:problems{kind="DiskFillingUp"}
        for: 5m
      - alert: CarillonDataDamaged
        annotations:
          description: Run carillon admin status. It names the affected nodes and shards,
            and says what to do.
          runbook_url: https://git.example.com/carillon/blob/main/docs/operate/runbooks/Carillon{{
            $labels.kind }}.md
          summary: '{{ $labels.job }} in {{ $labels.namespace }} has the problem {{ $labels.kind
            }}'
        expr: carillon:problems{kind="DataDamaged"}
      - alert: CarillonApplyFailed
        annotations:
          description: Run carillon admin status. It names the affected nodes and shards,
            and says what to do.
          runbook_url: https://git.example.com/carillon/blob/main/docs/operate/runbooks/Carillon{{
            $labels.kind }}.md
          summary: '{{ $labels.job }} in {{ $labels.namespace }} has the problem {{ $labels.kind
            }}'
        expr: carillon:problems{kind="ApplyFailed"}
      - alert: CarillonReplicasDiffer
        annotations:
          description: Run carillon admin status. It names the affected nodes and shards,
            and says what to do.
          runbook_url: https://git.example.com/carillon/blob/main/docs/operate/runbooks/Carillon{{
            $labels.kind }}.md
          summary: '{{ $labels.job }} in {{ $labels.namespace }} has the problem {{ $labels.kind
            }}'
        expr: carillon:problems{kind="ReplicasDiffer"}
      - alert: CarillonSegmentLost
        annotations:
          description: Run carillon admin status. It names the affected nodes and shards,
            and says what to do.
          runbook_url: https://git.example.com/carillon/blob/main/docs/operate/runbooks/Carillon{{
            $labels.kind }}.md
          summary: '{{ $labels.job }} in {{ $labels.namespace }} has the problem {{ $labels.kind
            }}'
        expr: carillon:problems{kind="SegmentLost"}
      - alert: CarillonPassOverdue
        annotations:
          description: Run carillon admin status. It names the affected nodes and shards,
            and says what to do.
          runbook_url: https://git.example.com/carillon/blob/main/docs/operate/runbooks/Carillon{{
            $labels.kind }}.md
          summary: '{{ $labels.job }} in {{ $labels.namespace }} has the problem {{ $labels.kind
            }}'
        expr: carillon:problems{kind="PassOverdue"}
        for: 15m
      - alert: CarillonErasureOverdue
        annotations:
          description: Run carillon admin status. It names the affected nodes and shards,
            and says what to do.
          runbook_url: https://git.example.com/carillon/blob/main/docs/operate/runbooks/Carillon{{
            $labels.kind }}.md
          summary: '{{ $labels.job }} in {{ $labels.namespace }} has the problem {{ $labels.kind
            }}'
        expr: carillon:problems{kind="ErasureOverdue"}
        for: 15m
      - alert: CarillonColdTierFailing
        annotations:
          description: Run carillon admin status. It names the affected nodes and shards,
            and says what to do.
          runbook_url: https://git.example.com/carillon/blob/main/docs/operate/runbooks/Carillon{{
            $labels.kind }}.md
          summary: '{{ $labels.job }} in {{ $labels.namespace }} has the problem {{ $labels.kind
            }}'
        expr: carillon:problems{kind="ColdTierFailing"}
        for: 5m
      - alert: CarillonStoreContested
        annotations:
          description: Run carillon admin status. It names the affected nodes and shards,
            and says what to do.
          runbook_url: https://git.example.com/carillon/blob/main/docs/operate/runbooks/Carillon{{
            $labels.kind }}.md
          summary: '{{ $labels.job }} in {{ $labels.namespace }} has the problem {{ $labels.kind
            }}'
        expr: carillon:problems{kind="StoreContested"}
        for: 1m
      - alert: CarillonStoreUnsafe
        annotations:
          description: Run carillon admin status. It names the affected nodes and shards,
            and says what to do.
          runbook_url: https://git.example.com/carillon/blob/main/docs/operate/runbooks/Carillon{{
            $labels.kind }}.md
          summary: '{{ $labels.job }} in {{ $labels.namespace }} has the problem {{ $labels.kind
            }}'
        expr: carillon:problems{kind="StoreUnsafe"}
        for: 5m
      - alert: CarillonStoreMismatch
        annotations:
          description: Run carillon admin status. It names the affected nodes and shards,
            and says what to do.
          runbook_url: https://git.example.com/carillon/blob/main/docs/operate/runbooks/Carillon{{
            $labels.kind }}.md
          summary: '{{ $labels.job }} in {{ $labels.namespace }} has the problem {{ $labels.kind
            }}'
        expr: carillon:problems{kind="StoreMismatch"}
        for: 5m
      - alert: CarillonOriginMismatch
        annotations:
          description: Run carillon admin status. It names the affected nodes and shards,
            and says what to do.
          runbook_url: https://git.example.com/carillon/blob/main/docs/operate/runbooks/Carillon{{
            $labels.kind }}.md
          summary: '{{ $labels.job }} in {{ $labels.namespace }} has the problem {{ $labels.kind
            }}'
        expr: carillon:problems{kind="OriginMismatch"}
        for: 1m
      - alert: CarillonArchiveLagging
        annotations:
          description: Run carillon admin status. It names the affected nodes and shards,
            and says what to do.
          runbook_url: https://git.example.com/carillon/blob/main/docs/operate/runbooks/Carillon{{
            $labels.kind }}.md
          summary: '{{ $labels.job }} in {{ $labels.namespace }} has the problem {{ $labels.kind
            }}'
        expr: carillon:problems{kind="ArchiveLagging"}
        for: 2m
      - alert: CarillonLedgerBacklog
        annotations:
          description: Run carillon admin status. It names the affected nodes and shards,
            and says what to do.
          runbook_url: https://git.example.com/carillon/blob/main/docs/operate/runbooks/Carillon{{
            $labels.kind }}.md
          summary: '{{ $labels.job }} in {{ $labels.namespace }} has the problem {{ $labels.kind
            }}'
        expr: carillon:problems{kind="LedgerBacklog"}
        for: 2m
      - alert: CarillonStandbyLagging
        annotations:
          description: Run carillon admin status. It names the affected nodes and shards,
            and says what to do.
          runbook_url: https://git.example.com/carillon/blob/main/docs/operate/runbooks/Carillon{{
            $labels.kind }}.md
          summary: '{{ $labels.job }} in {{ $labels.namespace }} has the problem {{ $labels.kind
            }}'
        expr: carillon:problems{kind="StandbyLagging"}
        for: 5m
      - alert: CarillonSearchIndexLagging
        annotations:
          description: Run carillon admin status. It names the affected nodes and shards,
            and says what to do.
          runbook_url: https://git.example.com/carillon/blob/main/docs/operate/runbooks/Carillon{{
            $labels.kind }}.md
          summary: '{{ $labels.job }} in {{ $labels.namespace }} has the problem {{ $labels.kind
            }}'
        expr: carillon:problems{kind="SearchIndexLagging"}
        for: 10m
      - alert: CarillonWebhookBacklog
        annotations:
          description: Run carillon admin status. It names the affected nodes and shards,
            and says what to do.
          runbook_url: https://git.example.com/carillon/blob/main/docs/operate/runbooks/Carillon{{
            $labels.kind }}.md
          summary: '{{ $labels.job }} in {{ $labels.namespace }} has the problem {{ $labels.kind
            }}'
        expr: carillon:problems{kind="WebhookBacklog"}
        for: 1m
      - alert: CarillonReviewUnavailable
        annotations:
          description: Run carillon admin status. It names the affected nodes and shards,
            and says what to do.
          runbook_url: https://git.example.com/carillon/blob/main/docs/operate/runbooks/Carillon{{
            $labels.kind }}.md
          summary: '{{ $labels.job }} in {{ $labels.namespace }} has the problem {{ $labels.kind
            }}'
        expr: carillon:problems{kind="ReviewUnavailable"}
        for: 1m
      - alert: CarillonPushKeyInvalid
        annotations:
          description: Run carillon admin status. It names the affected nodes and shards,
            and says what to do.
          runbook_url: https://git.example.com/carillon/blob/main/docs/operate/runbooks/Carillon{{
            $labels.kind }}.md
          summary: '{{ $labels.job }} in {{ $labels.namespace }} has the problem {{ $labels.kind
            }}'
        expr: carillon:problems{kind="PushKeyInvalid"}
        for: 1m
      - alert: CarillonNotificationBacklog
        annotations:
          description: Run carillon admin status. It names the affected nodes and shards,
            and says what to do.
          runbook_url: https://git.example.com/carillon/blob/main/docs/operate/runbooks/Carillon{{
            $labels.kind }}.md
          summary: '{{ $labels.job }} in {{ $labels.namespace }} has the problem {{ $labels.kind
            }}'
        expr: carillon:problems{kind="NotificationBacklog"}
        for: 5m
      - alert: CarillonClientCapacityLow
        annotations:
          description: Run carillon admin status. It names the affected nodes and shards,
            and says what to do.
          runbook_url: https://git.example.com/carillon/blob/main/docs/operate/runbooks/Carillon{{
            $labels.kind }}.md
          summary: '{{ $labels.job }} in {{ $labels.namespace }} has the problem {{ $labels.kind
            }}'
        expr: carillon:problems{kind="ClientCapacityLow"}
        for: 10m
      - alert: CarillonApiKeyExpiring
        annotations:
          description: Run carillon admin status. It names the affected nodes and shards,
            and says what to do.
          runbook_url: https://git.example.com/carillon/blob/main/docs/operate/runbooks/Carillon{{
            $labels.kind }}.md
          summary: '{{ $labels.job }} in {{ $labels.namespace }} has the problem {{ $labels.kind
            }}'
        expr: carillon:problems{kind="ApiKeyExpiring"}
        for: 1h
      - alert: CarillonCertificateExpiring
        annotations:
          description: Run carillon admin status. It names the affected nodes and shards,
            and says what to do.
          runbook_url: https://git.example.com/carillon/blob/main/docs/operate/runbooks/Carillon{{
            $labels.kind }}.md
          summary: '{{ $labels.job }} in {{ $labels.namespace }} has the problem {{ $labels.kind
            }}'
        expr: carillon:problems{kind="CertificateExpiring"}
        for: 1h
      - alert: CarillonCredentialReloadFailed
        annotations:
          description: Run carillon admin status. It names the affected nodes and shards,
            and says what to do.
          runbook_url: https://git.example.com/carillon/blob/main/docs/operate/runbooks/Carillon{{
            $labels.kind }}.md
          summary: '{{ $labels.job }} in {{ $labels.namespace }} has the problem {{ $labels.kind
            }}'
        expr: carillon:problems{kind="CredentialReloadFailed"}
        for: 5m
      - alert: CarillonTokenKeyFetchFailed
        annotations:
          description: Run carillon admin status. It names the affected nodes and shards,
            and says what to do.
          runbook_url: https://git.example.com/carillon/blob/main/docs/operate/runbooks/Carillon{{
            $labels.kind }}.md
          summary: '{{ $labels.job }} in {{ $labels.namespace }} has the problem {{ $labels.kind
            }}'
        expr: carillon:problems{kind="TokenKeyFetchFailed"}
        for: 2m
      - alert: CarillonTokenKeyUnusable
        annotations:
          description: Run carillon admin status. It names the affected nodes and shards,
            and says what to do.
          runbook_url: https://git.example.com/carillon/blob/main/docs/operate/runbooks/Carillon{{
            $labels.kind }}.md
          summary: '{{ $labels.job }} in {{ $labels.namespace }} has the problem {{ $labels.kind
            }}'
        expr: carillon:problems{kind="TokenKeyUnusable"}
        for: 5m
      - alert: CarillonClockDrift
        annotations:
          description: Run carillon admin status. It names the affected nodes and shards,
            and says what to do.
          runbook_url: https://git.example.com/carillon/blob/main/docs/operate/runbooks/Carillon{{
            $labels.kind }}.md
          summary: '{{ $labels.job }} in {{ $labels.namespace }} has the problem {{ $labels.kind
            }}'
        expr: carillon:problems{kind="ClockDrift"}
        for: 10m
      - alert: CarillonClockSkew
        annotations:
          description: Run carillon admin status. It names the affected nodes and shards,
            and says what to do.
          runbook_url: https://git.example.com/carillon/blob/main/docs/operate/runbooks/Carillon{{
            $labels.kind }}.md
          summary: '{{ $labels.job }} in {{ $labels.namespace }} has the problem {{ $labels.kind
            }}'
        expr: carillon:problems{kind="ClockSkew"}
        for: 30s
      - alert: CarillonClockJump
        annotations:
          description: Run carillon admin status. It names the affected nodes and shards,
            and says what to do.
          runbook_url: https://git.example.com/carillon/blob/main/docs/operate/runbooks/Carillon{{
            $labels.kind }}.md
          summary: '{{ $labels.job }} in {{ $labels.namespace }} has the problem {{ $labels.kind
            }}'
        expr: carillon:problems{kind="ClockJump"}
        for: 15s
      - alert: CarillonNoDiagnosis
        annotations:
          description: No node that responds to Prometheus diagnoses the cluster, so no
            problem raises its alert.
          runbook_url: https://git.example.com/carillon/blob/main/docs/operate/runbooks/CarillonNoDiagnosis.md
          summary: the health of {{ $labels.job }} in {{ $labels.namespace }} is unknown
        expr: count by (namespace, job) (carillon_nodes_reachable) unless on (namespace,
          job) carillon_diagnosis_nodes > 0
        for: 2m
        labels:
          severity: critical
      - alert: CarillonClusterDown
        annotations:
          description: All nodes are down, or Prometheus cannot reach them.
          runbook_url: https://git.example.com/carillon/blob/main/docs/operate/runbooks/CarillonClusterDown.md
          summary: no node of {{ $labels.job }} in {{ $labels.namespace }} responds to
            Prometheus
        expr: |
          count by (namespace, job) (max_over_time(carillon_nodes_reachable[6h]))
            unless on (namespace, job) carillon_nodes_reachable
            unless on (namespace, job) carillon:hibernated
        for: 2m
        labels:
          severity: critical
    - name: carillon-objectives
      rules:
      - expr: sum by (namespace, job) (rate(carillon_gateway_sends_total{outcome="failed"}[5m]))
        labels:
          slo: send_errors
        record: carillon:slo_bad:rate5m
      - expr: 0.001 * clamp_min(sum by (namespace, job) (rate(carillon_gateway_sends_total{outcome!="rejected"}[5m])),
          1)
        labels:
          slo: send_errors
        record: carillon:slo_budget:rate5m
      - expr: sum by (namespace, job) (rate(carillon_gateway_calls_failed_total[5m]))
        labels:
          slo: call_errors
        record: carillon:slo_bad:rate5m
      - expr: 0.001 * clamp_min(sum by (namespace, job) (rate(carillon_gateway_calls_total[5m])),
          1)
        labels:
          slo: call_errors
        record: carillon:slo_budget:rate5m
      - expr: |
          sum by (namespace, job) (rate(carillon_gateway_send_duration_seconds_count[5m]))
            - sum by (namespace, job) (rate(carillon_gateway_send_duration_seconds_bucket{le="0.25"}[5m]))
        labels:
          slo: send_latency
        record: carillon:slo_bad:rate5m
      - expr: 0.01 * clamp_min(sum by (namespace, job) (rate(carillon_gateway_send_duration_seconds_count[5m])),
          1)
        labels:
          slo: send_latency
        record: carillon:slo_budget:rate5m
      - expr: |
          sum by (namespace, job) (rate(carillon_gateway_delivery_duration_seconds_count[5m]))
            - sum by (namespace, job) (rate(carillon_gateway_delivery_duration_seconds_bucket{le="0.5"}[5m]))
        labels:
          slo: delivery_latency
        record: carillon:slo_bad:rate5m
      - expr: 0.01 * clamp_min(sum by (namespace, job) (rate(carillon_gateway_delivery_duration_seconds_count[5m])),
          1)
        labels:
          slo: delivery_latency
        record: carillon:slo_budget:rate5m
      - expr: |
          sum by (namespace, job) (rate(carillon_gateway_call_duration_seconds_count{method!~"Search.*|Import.*"}[5m]))
            - sum by (namespace, job) (rate(carillon_gateway_call_duration_seconds_bucket{method!~"Search.*|Import.*", le="0.5"}[5m]))
        labels:
          slo: call_latency
        record: carillon:slo_bad:rate5m
      - expr: 0.01 * clamp_min(sum by (namespace, job) (rate(carillon_gateway_call_duration_seconds_count{method!~"Search.*|Import.*"}[5m])),
          1)
        labels:
          slo: call_latency
        record: carillon:slo_budget:rate5m
      - expr: carillon:slo_bad:rate5m / carillon:slo_budget:rate5m
        labels:
          window: 5m
        record: carillon:slo_burn_rate
      - expr: sum_over_time(carillon:slo_bad:rate5m[30m]) / sum_over_time(carillon:slo_budget:rate5m[30m])
        labels:
          window: 30m
        record: carillon:slo_burn_rate
      - expr: sum_over_time(carillon:slo_bad:rate5m[1h]) / sum_over_time(carillon:slo_budget:rate5m[1h])
        labels:
          window: 1h
        record: carillon:slo_burn_rate
      - expr: sum_over_time(carillon:slo_bad:rate5m[6h]) / sum_over_time(carillon:slo_budget:rate5m[6h])
        labels:
          window: 6h
        record: carillon:slo_burn_rate
      - expr: sum_over_time(carillon:slo_bad:rate5m[3d]) / sum_over_time(carillon:slo_budget:rate5m[3d])
        labels:
          window: 3d
        record: carillon:slo_burn_rate
      - expr: |
          max without (window) (
            (carillon:slo_burn_rate{window="1h"} > 14.4 and ignoring (window) carillon:slo_burn_rate{window="5m"} > 14.4)
            or (carillon:slo_burn_rate{window="6h"} > 6 and ignoring (window) carillon:slo_burn_rate{window="30m"} > 6))
        labels:
          severity: critical
        record: carillon:slo_burning
      - expr: |
          max without (window) (carillon:slo_burn_rate{window="3d"} > 1 and ignoring (window) carillon:slo_burn_rate{window="6h"} > 1)
            unless ignoring (severity) carillon:slo_burning{severity="critical"}
        labels:
          severity: warning
        record: carillon:slo_burning
      - alert: CarillonHighSendErrorRate
        annotations:
          description: Nodes do not store messages, or not in time. Clients keep these
            messages and retry.
          runbook_url: https://git.example.com/carillon/blob/main/docs/operate/runbooks/CarillonHighSendErrorRate.md
          summary: too many messages sent to {{ $labels.job }} in {{ $labels.namespace
            }} fail
        expr: carillon:slo_burning{slo="send_errors"}
        for: 2m
      - alert: CarillonHighCallErrorRate
        annotations:
          description: The calls fail because of the cluster, not because of the clients.
          runbook_url: https://git.example.com/carillon/blob/main/docs/operate/runbooks/CarillonHighCallErrorRate.md
          summary: too many calls to {{ $labels.job }} in {{ $labels.namespace }} fail
        expr: carillon:slo_burning{slo="call_errors"}
        for: 2m
      - alert: CarillonHighSendLatency
        annotations:
          description: Senders wait for their acknowledgements.
          runbook_url: https://git.example.com/carillon/blob/main/docs/operate/runbooks/CarillonHighSendLatency.md
          summary: too many messages sent to {{ $labels.job }} in {{ $labels.namespace
            }} take over 250 ms
        expr: carillon:slo_burning{slo="send_latency"}
        for: 2m
      - alert: CarillonHighDeliveryLatency
        annotations:
          description: Recipients see messages late.
          runbook_url: https://git.example.com/carillon/blob/main/docs/operate/runbooks/CarillonHighDeliveryLatency.md
          summary: too many deliveries of {{ $labels.job }} in {{ $labels.namespace }}
            take over 500 ms
        expr: carillon:slo_burning{slo="delivery_latency"}
        for: 2m
      - alert: CarillonHighCallLatency
        annotations:
          description: Conversations and lists load slowly.
          runbook_url: https://git.example.com/carillon/blob/main/docs/operate/runbooks/CarillonHighCallLatency.md
          summary: too many calls to {{ $labels.job }} in {{ $labels.namespace }} take
            over 500 ms
        expr: carillon:slo_burning{slo="call_latency"}
        for: 2m
    - name: carillon-nodes
      rules:
      - alert: CarillonDeliveryBacklog
        annotations:
          description: Recipients do not see these messages yet. No message is lost.
          runbook_url: https://git.example.com/carillon/blob/main/docs/operate/runbooks/CarillonDeliveryBacklog.md
          summary: '{{ $labels.pod }} in {{ $labels.namespace }} has {{ $value }} stored
            messages that are not in all inboxes'
        expr: min_over_time(carillon_deliveries_pending[10m]) > 5000
        for: 5m
        labels:
          severity: critical
      - alert: CarillonNodeCrashLooping
        annotations:
          description: The process exits, runs out of memory, or fails its health checks.
          runbook_url: https://git.example.com/carillon/blob/main/docs/operate/runbooks/CarillonNodeCrashLooping.md
          summary: '{{ $labels.pod }} in {{ $labels.namespace }} restarted more than 3
            times within an hour'
        expr: resets(carillon_log_fsync_duration_seconds_count[1h]) > 3
        labels:
          severity: warning
      - alert: CarillonHighFsyncDuration
        annotations:
          description: Each message waits for the fsyncs of a quorum.
          runbook_url: https://git.example.com/carillon/blob/main/docs/operate/runbooks/CarillonHighFsyncDuration.md
          summary: an fsync on {{ $labels.pod }} in {{ $labels.namespace }} takes {{ $value
            | humanizeDuration }}
        expr: |
          rate(carillon_log_fsync_duration_seconds_sum[5m])
            / (rate(carillon_log_fsync_duration_seconds_count[5m]) > 0) > 0.1
        for: 10m
        labels:
          severity: warning
      - alert: CarillonApplyStalls
        annotations:
          description: Clients send more than the disk can write. Messages are slow, and
            fail if this continues.
          runbook_url: https://git.example.com/carillon/blob/main/docs/operate/runbooks/CarillonApplyStalls.md
          summary: '{{ $labels.pod }} in {{ $labels.namespace }} delays applying log entries
            {{ $value | humanize }} times per second'
        expr: rate(carillon_apply_stalls_total[5m]) > 1
        for: 15m
        labels:
          severity: warning
      - alert: CarillonFrequentLeaderChanges
        annotations:
          description: Each election delays the sends and reads of its shard.
          runbook_url: https://git.example.com/carillon/blob/main/docs/operate/runbooks/CarillonFrequentLeaderChanges.md
          summary: the leaders of {{ $labels.job }} in {{ $labels.namespace }} changed
            {{ $value | humanize }} times in 15 minutes
        expr: |
          sum by (namespace, job) (increase(carillon_leader_changes_total[15m]))
            > 4 * sum by (namespace, job) (avg_over_time(carillon_shard_leaders[15m]))
        for: 20m
        labels:
          severity: warning
    - name: carillon-clients
      rules:
      - alert: CarillonConnectionLimitReached
        annotations:
          description: The node closes new connections. The rejected clients try other
            nodes.
          runbook_url: https://git.example.com/carillon/blob/main/docs/operate/runbooks/CarillonConnectionLimitReached.md
          summary: '{{ $labels.pod }} in {{ $labels.namespace }} has reached its connection
            limit'
        expr: increase(carillon_connections_refused_total{port="client"}[5m]) > 0
        for: 5m
        labels:
          severity: warning
      - alert: CarillonOperationBacklog
        annotations:
          description: Clients send more than the shards can process, or a shard has no
            leader.
          runbook_url: https://git.example.com/carillon/blob/main/docs/operate/runbooks/CarillonOperationBacklog.md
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
          runbook_url: https://git.example.com/carillon/blob/main/docs/operate/runbooks/CarillonSlowConsumers.md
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
          runbook_url: https://git.example.com/carillon/blob/main/docs/operate/runbooks/CarillonOperatorWithoutLeader.md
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
          runbook_url: https://git.example.com/carillon/blob/main/docs/operate/runbooks/CarillonOperatorReconcileErrors.md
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
          runbook_url: https://git.example.com/carillon/blob/main/docs/operate/runbooks/CarillonClusterNotReady.md
          summary: 'the ImCluster {{ $labels.cluster }} in {{ $labels.cluster_namespace
            }} is not Ready: {{ $labels.reason }}'
        expr: max by (namespace, cluster_namespace, cluster, reason) (carillon_operator_cluster_not_ready{reason!="Stabilizing"})
          > 0
        for: 30m
        labels:
          severity: warning
      - alert: CarillonBackupFailing
        annotations:
          description: A restore would lose the changes since the last complete backup.
          runbook_url: https://git.example.com/carillon/blob/main/docs/operate/runbooks/CarillonBackupFailing.md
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
          runbook_url: https://git.example.com/carillon/blob/main/docs/operate/runbooks/CarillonOperatorWatchErrors.md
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
    app.kubernetes.io/version: "0.0.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: carillon-0.0.0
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

# For the profile `observe` of compose.yaml.
global:
  scrape_interval: 5s
  evaluation_interval: 5s
rule_files: [/etc/ringfort/alerts.yaml]
scrape_configs:
  - job_name: ringfort-nodes
    static_configs: [{targets: ["node1:7402", "node2:7402", "node3:7402"]}]
  - job_name: ringfort-routers
    static_configs: [{targets: ["router:7402"]}]

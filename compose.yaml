# Three nodes and a router on this machine. docs/operate/containers.md explains it.
#
#   docker compose up --detach --build --wait
#   curl -X PUT -d hello http://127.0.0.1:7500/v1/kv/greeting

x-node: &node
  image: ringfort
  # The service `certificates` builds it.
  pull_policy: never
  restart: unless-stopped
  read_only: true
  # A stop hands leadership over and answers what has arrived.
  stop_grace_period: 60s
  # An upgrade that waits for it stops no node before the previous one has caught up. A router only has to be ready.
  healthcheck:
    test: ["CMD", "/ringfort", "health", "--local", "--caught-up"]
  depends_on:
    certificates:
      condition: service_completed_successfully

x-settings: &settings
  # Clients have no TLS here. Their ports are published on the loopback address only.
  RINGFORT_SECURITY__INSECURE: "true"
  RINGFORT_LISTEN__CLIENT: 0.0.0.0:7400
  RINGFORT_LISTEN__PEER: 0.0.0.0:7401
  RINGFORT_LISTEN__HEALTH: 0.0.0.0:7402
  RINGFORT_CLUSTER__SEEDS: node1:7401,node2:7401,node3:7401
  RINGFORT_CLUSTER__BOOTSTRAP_EXPECT: "3"
  RINGFORT_SECURITY__PEER_CA: /certificates/ca.pem
  # This line turns on nightly backups, to the volume `backups`. docs/operate/backup.md explains them.
  # RINGFORT_BACKUP__TARGET: /backups
  # For S3 instead, give it s3://bucket/path, and pass on these variables of your shell:
  # AWS_ACCESS_KEY_ID:
  # AWS_SECRET_ACCESS_KEY:
  # AWS_REGION:
  # AWS_ENDPOINT_URL:

services:
  # Creates the certificates with which nodes and router prove their identity. Later runs keep them.
  # The name `redis` is for compose.redis.yaml.
  certificates:
    image: ringfort
    build:
      context: .
      args:
        # The first start should be quick. Set NO_PROFILE to an empty value for a faster executable.
        NO_PROFILE: ${NO_PROFILE-1}
        RINGFORT_REVISION: ${RINGFORT_REVISION:-unknown}
    command: certs init node1 node2 node3 --router router --host redis --dir /certificates --ca-key /authority/ca.key
    healthcheck:
      disable: true
    # Otherwise the image would get a volume that it does not use.
    tmpfs: /data
    volumes:
      - authority:/authority
      - certificates:/certificates

  node1:
    <<: *node
    hostname: node1
    ports: ["127.0.0.1:7400:7400"]
    environment:
      <<: *settings
      RINGFORT_NODE__ID: node1
      RINGFORT_LISTEN__ADVERTISE_CLIENT: 127.0.0.1:7400
      RINGFORT_LISTEN__ADVERTISE_PEER: node1:7401
      RINGFORT_SECURITY__PEER_CERT: /certificates/node1.pem
      RINGFORT_SECURITY__PEER_KEY: /certificates/node1.key
    volumes:
      - data1:/data
      - backups:/backups
      - certificates:/certificates:ro

  node2:
    <<: *node
    hostname: node2
    ports: ["127.0.0.1:7410:7400"]
    environment:
      <<: *settings
      RINGFORT_NODE__ID: node2
      RINGFORT_LISTEN__ADVERTISE_CLIENT: 127.0.0.1:7410
      RINGFORT_LISTEN__ADVERTISE_PEER: node2:7401
      RINGFORT_SECURITY__PEER_CERT: /certificates/node2.pem
      RINGFORT_SECURITY__PEER_KEY: /certificates/node2.key
    volumes:
      - data2:/data
      - backups:/backups
      - certificates:/certificates:ro

  node3:
    <<: *node
    hostname: node3
    ports: ["127.0.0.1:7420:7400"]
    environment:
      <<: *settings
      RINGFORT_NODE__ID: node3
      RINGFORT_LISTEN__ADVERTISE_CLIENT: 127.0.0.1:7420
      RINGFORT_LISTEN__ADVERTISE_PEER: node3:7401
      RINGFORT_SECURITY__PEER_CERT: /certificates/node3.pem
      RINGFORT_SECURITY__PEER_KEY: /certificates/node3.key
    volumes:
      - data3:/data
      - backups:/backups
      - certificates:/certificates:ro

  router:
    <<: *node
    command: router
    tmpfs: /data
    ports: ["127.0.0.1:7500:7500"]
    environment:
      RINGFORT_SECURITY__INSECURE: "true"
      RINGFORT_LISTEN__CLIENT: 0.0.0.0:7500
      RINGFORT_LISTEN__HEALTH: 0.0.0.0:7402
      RINGFORT_ROUTER__NODES: http://node1:7400,http://node2:7400,http://node3:7400
      # The shard map has the addresses for clients on this machine.
      RINGFORT_ROUTER__NODE_ADDRESS: "{id}:7400"

  # docker compose --profile observe up --detach
  prometheus:
    image: prom/prometheus:v3.5.0
    profiles: [observe]
    restart: unless-stopped
    ports: ["127.0.0.1:9090:9090"]
    volumes:
      - ./deploy/observe/prometheus.yaml:/etc/prometheus/prometheus.yml:ro
      - ./deploy/chart/files:/etc/ringfort:ro
      - metrics:/prometheus

  grafana:
    image: grafana/grafana:12.1.0
    profiles: [observe]
    restart: unless-stopped
    ports: ["127.0.0.1:3000:3000"]
    environment:
      # Viewers need no login. The password of admin is admin, until you change it.
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /etc/ringfort/dashboard.json
      GF_ANALYTICS_REPORTING_ENABLED: "false"
      GF_ANALYTICS_CHECK_FOR_UPDATES: "false"
    volumes:
      - ./deploy/observe/grafana:/etc/grafana/provisioning:ro
      - ./deploy/chart/files:/etc/ringfort:ro

volumes:
  metrics:
  authority:
  certificates:
  backups:
  data1:
  data2:
  data3:

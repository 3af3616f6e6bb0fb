# Three nodes on this machine. `docker compose up --detach --build`, then: curl -X PUT -d hello http://127.0.0.1:7400/v1/kv/greeting
# docs/operate/deploy.md explains it.

x-node: &node
  image: ringfort
  # The service `certificates` builds it.
  pull_policy: never
  restart: unless-stopped
  read_only: true
  # A stop hands leadership over and answers what has arrived.
  stop_grace_period: 60s
  depends_on:
    certificates:
      condition: service_completed_successfully

x-settings: &settings
  # Clients have no TLS here. Their ports are published on the loopback address only.
  RINGFORT_SECURITY__INSECURE: "true"
  RINGFORT_LISTEN__CLIENT: 0.0.0.0:7400
  RINGFORT_LISTEN__PEER: 0.0.0.0:7401
  RINGFORT_CLUSTER__SEEDS: node1:7401,node2:7401,node3:7401
  RINGFORT_CLUSTER__BOOTSTRAP_EXPECT: "3"
  RINGFORT_SECURITY__PEER_CA: /certificates/ca.pem

services:
  # Creates the certificates with which the nodes prove their identity. Later runs keep them.
  certificates:
    image: ringfort
    build:
      context: .
      args:
        RINGFORT_REVISION: ${RINGFORT_REVISION:-unknown}
    command: certs init node1 node2 node3 --dir /certificates --ca-key /authority/ca.key
    healthcheck:
      disable: true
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
      - certificates:/certificates:ro

volumes:
  authority:
  certificates:
  data1:
  data2:
  data3:

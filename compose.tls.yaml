# Adds TLS and authentication to compose.yaml, for a new or a running cluster. docs/operate/containers.md explains it.
#
#   mkdir -m 700 secrets && (umask 022; head -c 24 /dev/urandom | base64 > secrets/root.password)
#   echo COMPOSE_FILE=compose.yaml:compose.tls.yaml >> .env
#   docker compose up --detach --build --wait

x-security: &security
  RINGFORT_SECURITY__INSECURE: "false"
  # For Prometheus. That port is not published.
  RINGFORT_SECURITY__HEALTH_TLS: "false"
  RINGFORT_SECURITY__PEER_CRL: /certificates/ca.crl
  RINGFORT_SECURITY__CLIENT_CA: /certificates/ca.pem
  RINGFORT_SECURITY__CLIENT_CRL: /certificates/ca.crl

x-settings: &settings
  <<: *security
  RINGFORT_SECURITY__ROOT_PASSWORD_FILE: /run/secrets/root-password
  # For `docker compose exec node1 /ringfort cluster status`.
  RINGFORT_CA: /certificates/ca.pem
  RINGFORT_USER: root
  RINGFORT_PASSWORD_FILE: /run/secrets/root-password

services:
  node1:
    secrets: [root-password]
    environment:
      <<: *settings
      RINGFORT_SECURITY__CLIENT_CERT: /certificates/node1.pem
      RINGFORT_SECURITY__CLIENT_KEY: /certificates/node1.key

  node2:
    secrets: [root-password]
    environment:
      <<: *settings
      RINGFORT_SECURITY__CLIENT_CERT: /certificates/node2.pem
      RINGFORT_SECURITY__CLIENT_KEY: /certificates/node2.key

  node3:
    secrets: [root-password]
    environment:
      <<: *settings
      RINGFORT_SECURITY__CLIENT_CERT: /certificates/node3.pem
      RINGFORT_SECURITY__CLIENT_KEY: /certificates/node3.key

  router:
    environment:
      <<: *security
      RINGFORT_ROUTER__NODES: https://node1:7400,https://node2:7400,https://node3:7400
      RINGFORT_SECURITY__PEER_CA: /certificates/ca.pem
      RINGFORT_SECURITY__PEER_CERT: /certificates/routers/router.pem
      RINGFORT_SECURITY__PEER_KEY: /certificates/routers/router.key
      RINGFORT_SECURITY__CLIENT_CERT: /certificates/routers/router.pem
      RINGFORT_SECURITY__CLIENT_KEY: /certificates/routers/router.key
    volumes:
      - certificates:/certificates:ro

secrets:
  root-password:
    file: ${RINGFORT_SECRETS:-./secrets}/root.password

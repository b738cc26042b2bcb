# Three nodes that form a cluster after `codeq join`. The log shows the first election:
#   docker compose up | grep raft
#   docker exec -ti node-a codeq member list
#   docker exec -ti node-a codeq join node-b node-c
# To start again without data:
#   docker compose down --volumes

x-node: &node
  image: ${CODEQ_IMAGE:-codeq:latest}
  build:
    context: ../../..
    dockerfile: ${CODEQ_DOCKERFILE:-deploy/Dockerfile}
  restart: unless-stopped
  read_only: true
  tmpfs: [/tmp]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  mem_limit: ${CODEQ_MEMORY:-1g}
  pids_limit: 256
  stop_grace_period: 15s
  healthcheck:
    test: ["CMD", "codeq", "health", "--live"]
    interval: 2s
    timeout: 2s
    start_period: 30s
  networks: [join]

x-environment: &environment
  # A demonstration: no tokens and no cluster secret. In production, use an env_file from `codeq credentials create --format env`.
  CODEQ_INSECURE: "true"
  CODEQ_HTTP_DIALECT: native
  CODEQ_BOOTSTRAP_EXPECT: "3"
  # Every vote, but no periodic health reports.
  CODEQ_LOG_LEVEL: ${CODEQ_LOG_LEVEL:-debug,raft::health=info}
  CODEQ_LOG_FORMAT: text

services:
  node-a:
    <<: *node
    container_name: node-a
    hostname: node-a
    environment:
      <<: *environment
      CODEQ_PUBLIC_URL: http://localhost:8180
    ports: ["127.0.0.1:8180:8080"]
    volumes: ["node-a-data:/var/lib/codeq"]
  node-b:
    <<: *node
    container_name: node-b
    hostname: node-b
    environment:
      <<: *environment
      CODEQ_PUBLIC_URL: http://localhost:8181
    ports: ["127.0.0.1:8181:8080"]
    volumes: ["node-b-data:/var/lib/codeq"]
  node-c:
    <<: *node
    container_name: node-c
    hostname: node-c
    environment:
      <<: *environment
      CODEQ_PUBLIC_URL: http://localhost:8182
    ports: ["127.0.0.1:8182:8080"]
    volumes: ["node-c-data:/var/lib/codeq"]

networks:
  join:

volumes:
  node-a-data:
  node-b-data:
  node-c-data:

# A single node:   docker compose up -d --wait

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

services:
  codeq:
    <<: *node
    hostname: codeq
    environment:
      # A demonstration: no tokens. In production, use an env_file from `codeq credentials create --format env`.
      CODEQ_INSECURE: "true"
      CODEQ_HTTP_DIALECT: native
      CODEQ_RAFT: "false"
    ports: ["127.0.0.1:8080:8080"]
    volumes: ["codeq-data:/var/lib/codeq"]

volumes:
  codeq-data:

# compose-backup.yaml
# Backs up an etcd in Docker every hour. Check the two values that are marked with EDIT.
name: etcd-backup

networks:
  default:
    external: true
    name: etcd_default  # EDIT: etcd's network, from `docker network ls`

x-common: &common
  image: ${DCOS_ETCD_IMAGE:-localhost/dcos-etcd:0.4.0}
  entrypoint: [/usr/bin/python3, -I, -c]
  volumes: ["/var/backups/etcd-compose:/backups"]
  working_dir: /
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

services:
  # Docker creates a missing directory for root, so the image's user could not write to it.
  prepare:
    <<: *common
    user: "0:0"
    cap_add: [CHOWN]
    network_mode: none
    command: ["import os; os.chown('/backups', 65532, 65532)"]

  backup:
    <<: *common
    depends_on:
      prepare: {condition: service_completed_successfully}
    restart: unless-stopped
    stop_grace_period: 90s
    environment:
      ETCDCTL_ENDPOINTS: http://etcd:2379  # EDIT: the client URLs in that network, with commas
      DCOS_ETCD_REPOSITORY: /backups/
      # Compose takes these from your shell, or from the file .env.
      ETCDCTL_USER:
      ETCDCTL_PASSWORD:
    command:
      - |
        import signal, subprocess, sys, time

        def run(command):
            with subprocess.Popen([sys.executable, "-I", "-m", "dcos_etcd", *command.split()]) as step:
                try:
                    return step.wait(timeout=3000)
                finally:
                    # After a timeout or `docker stop`, the step removes its unfinished files.
                    step.terminate()

        signal.signal(signal.SIGTERM, lambda *_: sys.exit())
        while True:
            # These steps stop at the first failure.
            failure = (
                run("backup --max-rate 50MiB")
                or run("verify --mark-bad")
                or run("prune --keep-within 2d --keep-daily 14 --yes")
            )
            run("check --max-age 2h")
            minutes = 10 if failure else 60
            print(f"next backup in {minutes} minutes", flush=True)
            time.sleep(60 * minutes)
    healthcheck:
      test: [CMD, /usr/bin/python3, -I, -m, dcos_etcd, check, --max-age, 2h]
      interval: 1m

#!/bin/sh
# A backup script chooses its profile, although the login shell has another one as the default.
printf '[profile %s]\nregion = us-east-1\naws_access_key_id = %s\naws_secret_access_key = secret\n' \
    backup BACKUPKEY dev DEVKEY > config
AWS_CONFIG_FILE=config AWS_DEFAULT_PROFILE=dev AWS_PROFILE=backup AWS_ENDPOINT_URL=$STORE \
    dcos-etcdctl list s3://backups/etcd/ > /dev/null
grep -o 'Credential=[A-Z]*' "$STORE_LOG" | sort -u

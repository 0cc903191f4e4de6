// The relay's service, volume and backup bucket. See docs/deploy/railway.md.
//
//   npm install --prefix .railway
//   railway config apply
//
// Never put a secret in this file. Set the keys with: agentmbx relay init --railway
import { bucket, defineRailway, preserve, project, ref, service, volume } from "railway/iac";

// Without a partial name, an apply deletes the project's other services and buckets.
export const partial = "agentmbx";

// Choose these before the first apply. For an existing relay, use its current values.
const serviceName = "relay";
// Restoring one of Railway's volume backups mounts a new volume, named after the backup's
// date. Put that name here, or the next apply MOUNTS THE OLD VOLUME AGAIN.
const volumeName = "relay-volume";
const volumeSizeMB = 5000; // at most your plan's limit
const region = "us-west2";
const bucketName = "backups";
const bucketRegion = "sjc"; // cannot be changed later

// AN APPLY DELETES A DETACHED VOLUME THAT THIS FILE NO LONGER NAMES. Before you change
// volumeName, add its old value here. An apply creates any volume that is missing.
const keptVolumes: string[] = ["relay-volume"];

// To store mail in PostgreSQL, set this to true and set MBX_RELAY_DATABASE_URL on the
// service. The URL is not in this file, because Railway changes it when the database is
// converted to high availability.
// The next apply detaches the volume: back an existing store up to the bucket first, so
// that the first replica restores it. See docs/deploy/postgresql.md.
const useDatabase = false;
// Or name the database service here, such as "Postgres". Every apply then resets the URL to
// that service's, so switch to useDatabase before you convert it to high availability.
const databaseName: string = "";
const replicasWithDatabase = 2;

const dockerfilePath = "railway/Dockerfile";
const healthcheckTimeout = 300;
const drainingSeconds = 30;
const overlapSeconds = 0; // only one deployment can open a store on a volume

// An apply deletes every variable of the service that this file does not name. These
// keep their current values, or stay unset. Add any other variable that you set.
const preserved = [
  "AWS_ACCESS_KEY_ID_FILE", "AWS_CA_BUNDLE", "AWS_DEFAULT_REGION", "AWS_ENDPOINT_URL_S3", "AWS_S3_URL_STYLE",
  "AWS_SECRET_ACCESS_KEY_FILE", "AWS_SESSION_TOKEN", "AWS_SESSION_TOKEN_FILE", "MBX_ADMIN_LISTEN",
  "MBX_ADMIN_READONLY_TOKEN_SHA256", "MBX_ADMIN_READONLY_TOKEN_SHA256_FILE", "MBX_ADMIN_TLS_CERT",
  "MBX_ADMIN_TLS_KEY", "MBX_ADMIN_TOKEN_SHA256", "MBX_ADMIN_TOKEN_SHA256_FILE", "MBX_ADMIN_TRUST_PROXY", "MBX_ALERTS",
  "MBX_ALERTS_FILE", "MBX_BACKUP_AGE_IDENTITY", "MBX_BACKUP_AGE_IDENTITY_FILE", "MBX_BACKUP_AGE_RECIPIENT",
  "MBX_BACKUP_ALLOW_UNENCRYPTED", "MBX_BACKUP_APPEND_ONLY", "MBX_BACKUP_DIR", "MBX_BACKUP_KEEP", "MBX_BACKUP_READ_ONLY",
  "MBX_BACKUP_COMPRESS", "MBX_BACKUP_KEEP_DAILY", "MBX_BACKUP_WAITING_MAIL", "MBX_RELAY_STAGING", "MBX_RELAY_CHECK_PUBLIC_URL",
  "MBX_BACKUP_SCHEDULE", "MBX_DRILL_SCHEDULE", "MBX_EVIDENCE", "MBX_EVIDENCE_CLICKHOUSE_DSN", "MBX_EVIDENCE_CLICKHOUSE_DSN_FILE",
  "MBX_EVIDENCE_KEEP", "MBX_EVIDENCE_SINK", "MBX_HEARTBEAT_URL", "MBX_HEARTBEAT_URL_FILE", "MBX_LOG_FORMAT",
  "MBX_LOG_LEVEL", "MBX_METRICS", "MBX_METRICS_TOKEN_SHA256",
  "MBX_METRICS_TOKEN_SHA256_FILE", "MBX_RELAY_AUTHORITY", "MBX_RELAY_BIND", "MBX_RELAY_DATABASE_DIRECT_URL",
  "MBX_RELAY_DATABASE_DIRECT_URL_FILE", "MBX_RELAY_DATABASE_URL", "MBX_RELAY_DATABASE_URL_FILE", "MBX_RELAY_DENY_URL",
  "MBX_RELAY_DIR", "MBX_RELAY_EXTRA_AUDIENCES", "MBX_RELAY_FORGET_AFTER",
  "MBX_RELAY_INIT", "MBX_RELAY_INVITE_LINKS", "MBX_RELAY_ISSUER", "MBX_RELAY_JWKS_URL",
  "MBX_RELAY_KEY", "MBX_RELAY_KEY_FILE", "MBX_RELAY_LIMIT_ACCOUNT_HOSTS",
  "MBX_RELAY_LIMIT_BODY_BYTES_IN_FLIGHT", "MBX_RELAY_LIMIT_ENROLMENTS",
  "MBX_RELAY_LIMIT_ENROL_PER_MINUTE", "MBX_RELAY_LIMIT_MAX_BATCH", "MBX_RELAY_LIMIT_MAX_ITEM_BYTES",
  "MBX_RELAY_LIMIT_MAX_OWNER_BYTES", "MBX_RELAY_LIMIT_MAX_OWNER_ITEMS", "MBX_RELAY_LIMIT_MAX_PULL",
  "MBX_RELAY_LIMIT_MAX_PULL_BYTES", "MBX_RELAY_LIMIT_MAX_QUEUE_BYTES", "MBX_RELAY_LIMIT_MAX_QUEUE_ITEMS",
  "MBX_RELAY_LIMIT_MAX_SENDER_BYTES", "MBX_RELAY_LIMIT_MAX_SENDER_ITEMS", "MBX_RELAY_LIMIT_MAX_STREAM_S",
  "MBX_RELAY_LIMIT_MAX_TARGETS",
  "MBX_RELAY_LIMIT_MAX_WAIT_S", "MBX_RELAY_LIMIT_OPEN_CHALLENGES", "MBX_RELAY_LIMIT_PER_NAME",
  "MBX_RELAY_LIMIT_POLLS", "MBX_RELAY_LIMIT_POLLS_PER_KEY", "MBX_RELAY_LIMIT_PUSHES_PER_MINUTE",
  "MBX_RELAY_LIMIT_RATE_KEYS", "MBX_RELAY_LIMIT_RETENTION_DAYS", "MBX_RELAY_LIMIT_ROTATIONS_PER_DAY",
  "MBX_RELAY_MEMORY", "MBX_RELAY_PORT", "MBX_RELAY_PUBLIC_URL", "MBX_RELAY_REKEY_FROM",
  "MBX_RELAY_RESTORE_FORCE", "MBX_RELAY_RESTORE_FROM", "MBX_RELAY_RETENTION_DAYS",
  "MBX_RELAY_TLS_CERT", "MBX_RELAY_TLS_KEY", "MBX_RELAY_TRUST_PROXY", "MBX_REQUIRE_STORE",
  "HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY", "NO_PROXY", "http_proxy", "https_proxy", "all_proxy", "no_proxy",
  "PORT", "RAILWAY_RUN_UID", "SSL_CERT_DIR", "SSL_CERT_FILE", "TZ",
];

export default defineRailway(() => {
  const volumeNames = new Set([volumeName, ...keptVolumes].filter((name) => name !== ""));
  const volumes = [...volumeNames].map((name) => volume(name, { region, sizeMB: volumeSizeMB }));
  const onDatabase = useDatabase || databaseName !== "";
  if (!onDatabase && !volumeName) throw new Error("set volumeName or useDatabase");
  const data = onDatabase ? undefined : volumes[0];
  const backups = bucket(bucketName, { region: bucketRegion });

  // Do not add a start command. It would replace the image's entrypoint, which makes
  // the relay's user the owner of the volume.
  const relay = service(serviceName, {
    build: { builder: "DOCKERFILE", dockerfilePath },
    replicas: { [region]: data ? 1 : replicasWithDatabase },
    ...(data && { volumeMounts: { "/data": data } }),
    deploy: {
      healthcheckPath: "/readyz",
      healthcheckTimeout,
      restartPolicyType: "ON_FAILURE",
      restartPolicyMaxRetries: 10,
      ...(data && { requiredMountPath: "/data" }),
      overlapSeconds,
      drainingSeconds,
    },
    env: {
      ...Object.fromEntries(preserved.map((name) => [name, preserve()])),

      // agentmbx railway check can read variables, but not the settings above.
      RAILWAY_DOCKERFILE_PATH: dockerfilePath,
      RAILWAY_HEALTHCHECK_TIMEOUT_SEC: String(healthcheckTimeout),
      RAILWAY_DEPLOYMENT_DRAINING_SECONDS: String(drainingSeconds),
      RAILWAY_DEPLOYMENT_OVERLAP_SECONDS: String(overlapSeconds),

      ...(databaseName && !useDatabase ? { MBX_RELAY_DATABASE_URL: "${{" + databaseName + ".DATABASE_URL}}" } : {}),
      MBX_BACKUP_URL: "s3://${{" + bucketName + ".BUCKET}}/relay",
      MBX_RELAY_RESTORE_IF_EMPTY: "true",
      AWS_ENDPOINT_URL: ref(backups, "ENDPOINT"),
      AWS_REGION: ref(backups, "REGION"),
      AWS_ACCESS_KEY_ID: ref(backups, "ACCESS_KEY_ID"),
      AWS_SECRET_ACCESS_KEY: ref(backups, "SECRET_ACCESS_KEY"),
    },
  });

  return project("agentmbx", { resources: [relay, ...volumes, backups] });
});

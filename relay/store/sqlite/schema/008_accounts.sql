-- All keys of an account, and the keys whose data a purge has yet to remove.
CREATE INDEX enrolments_by_account ON enrolments (account, host_pubkey) WHERE account IS NOT NULL;
CREATE INDEX enrolments_purging ON enrolments (account, host_pubkey) WHERE authorized_by = 'purging' AND revoked_at IS NOT NULL;

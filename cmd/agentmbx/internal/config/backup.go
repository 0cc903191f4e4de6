package config

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"filippo.io/age"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/relay/util/lazyregexp"
)

// bucketURL is an s3:// URL in its normal form.
func bucketURL(to *string) value {
	return text(to, "s3://BUCKET/PREFIX", func(s string) (string, error) {
		at, err := offsite.ParseURL(s)
		return at.String(), err
	})
}

// backupFolder refuses a bucket even if an earlier version made a folder of its URL.
func backupFolder(to *string) value {
	f := optionalPath(to)
	f.form.folder = true
	parsePath := f.parse
	f.parse = func(s string) (string, error) {
		if offsite.IsURL(input.Trim(s)) {
			return "", errors.New("expected a local path, not a URL: a bucket goes in MBX_BACKUP_URL")
		}
		return parsePath(s)
	}
	return f
}

// backupSource is a file or an s3:// URL.
func backupSource(to *string) value {
	f := optionalPath(to)
	parsePath := f.parse
	f.form.expected = "a backup's name, latest, a path or an s3:// URL"
	f.parse = func(s string) (string, error) {
		trimmed := input.Trim(s)
		if offsite.IsURL(trimmed) || strings.HasPrefix(trimmed, "s3:/") {
			suffix := repeatSuffix().FindString(trimmed)
			at, err := offsite.ParseURL(strings.TrimSuffix(trimmed, suffix))
			return at.String() + suffix, err
		}
		path, err := parsePath(s)
		if err == nil && filepath.Base(path) == trimmed { // a name must not depend on the working directory
			return trimmed, nil
		}
		return path, err
	}
	return f
}

// repeatSuffix makes a new value of MBX_RELAY_RESTORE_FROM for the same backup.
var repeatSuffix = lazyregexp.New(`@\d+$`)

// RestoreSource returns the name, absolute path or s3:// URL in RestoreFrom.
func (s Settings) RestoreSource() string {
	if _, err := os.Lstat(s.RestoreFrom); err == nil {
		return s.RestoreFrom
	}
	return repeatSuffix().ReplaceAllString(s.RestoreFrom, "")
}

// forceNumber reads true as 1. Another number tells a new request from one that is left over.
func forceNumber(to *int) value {
	return field[int]{to, form{expected: "true, false or a number", zero: "false"}, func(s string) (int, error) {
		if on, err := input.Bool(s); on {
			return 1, nil
		} else if err == nil {
			return 0, nil
		}
		n, err := strconv.ParseUint(s, 10, 30)
		return int(n), validIf(err == nil)
	}}
}

func identities(to *string) value {
	return checked(to, "AGE-SECRET-KEY-1…, as printed by agentmbx relay keygen --age", func(s string) error {
		_, err := backup.ParseIdentities("", []byte(s))
		return err
	})
}

// Identities returns the age identities in file or, if file is "", those of the
// settings, if any. Its error is a usage error.
func (s Settings) Identities(file string) (ids []age.Identity, err error) {
	if file = cmp.Or(file, s.AgeIdentityFile); file != "" {
		ids, err = backup.ReadIdentities(file)
	} else if s.AgeIdentity != "" {
		ids, err = backup.ParseIdentities("MBX_BACKUP_AGE_IDENTITY", []byte(s.AgeIdentity))
	}
	return ids, errkind.Usage(err)
}

// deriveRecipient encrypts backups to the identity if no recipient is set. If the settings ask for
// encryption and no recipient results, it sets EncryptionProblem.
func (r *Reader) deriveRecipient(s *Settings) {
	const key = "backup.age_recipient"
	if to, err := backup.ParseRecipients(s.AgeRecipient); err != nil || len(to) > 0 {
		return // parseValues has stored only a valid value
	}
	onlySeparators := s.AgeRecipient != ""
	s.AgeRecipient = ""
	if s.AllowUnencrypted {
		return
	}
	ids, err := s.rereadableIdentities()
	if err != nil {
		s.EncryptionProblem = fmt.Sprintf("the age identity is unusable: %v; correct MBX_BACKUP_AGE_IDENTITY_FILE or set MBX_BACKUP_AGE_RECIPIENT, and restart any running relay", err)
	} else if len(ids) == 0 && onlySeparators {
		s.EncryptionProblem = "MBX_BACKUP_AGE_RECIPIENT names no recipient: correct it, and restart any running relay"
	} else if err := s.checkSpellingOf(ageRecipient, ageIdentity); err != nil && len(ids) == 0 {
		s.EncryptionProblem = display.OneLine(err) + ", and restart any running relay"
	}
	var classic, postQuantum []string
	for _, id := range ids {
		switch id := id.(type) {
		case *age.X25519Identity:
			classic = append(classic, id.Recipient().String())
		case *age.HybridIdentity:
			postQuantum = append(postQuantum, id.Recipient().String())
		}
	}
	// age cannot encrypt to both kinds at once.
	s.AgeRecipient = cmp.Or(strings.Join(postQuantum, ","), strings.Join(classic, ","))
	s.MixedAgeKeys = len(postQuantum) > 0 && len(classic) > 0
	if s.AgeRecipient != "" {
		r.sources[key] = source{kind: "default", name: "(from the age identity)"}
	}
}

// rereadableIdentities is like Identities, but never consumes a pipe, which a restore may need.
func (s Settings) rereadableIdentities() ([]age.Identity, error) {
	if info, err := os.Stat(s.AgeIdentityFile); err == nil && !info.Mode().IsRegular() {
		return nil, fmt.Errorf("%s is not a regular file", s.AgeIdentityFile)
	}
	return s.Identities("")
}

// reloadEncryptionProblem returns the EncryptionProblem of a relay that runs with s, and has reloaded
// next. It keeps its recipients until a restart.
func (s Settings) reloadEncryptionProblem(next Settings) string {
	switch {
	case s.AgeRecipient != "" || s.AllowUnencrypted:
		return ""
	case next.AgeRecipient != "":
		return "the age recipient in the settings is not in use yet: restart the relay"
	}
	return next.EncryptionProblem
}

// CheckAgeKeys reads the identity's file, and returns why it or the recipients are unusable.
func (s Settings) CheckAgeKeys() error {
	if s.AgeIdentityFile != "" {
		if _, err := backup.ReadIdentities(s.AgeIdentityFile); err != nil {
			return fmt.Errorf("backup.age_identity_file: %w", err)
		}
	}
	if s.EncryptionProblem != "" && s.checkSpellingOf(ageRecipient, ageIdentity) == nil { // CheckSpelling reports those
		return errors.New(s.EncryptionProblem)
	}
	return nil
}

// ageKeyWarnings says which identities deriveRecipient has left out.
func (s Settings) ageKeyWarnings() []string {
	if !s.MixedAgeKeys {
		return nil
	}
	return []string{"the age identities mix classic and post-quantum keys, so only the post-quantum ones decrypt new backups: " +
		"keep a copy of both kinds, and set MBX_BACKUP_AGE_RECIPIENT to choose one"}
}

// Catalog returns the places of the store and its backups.
func (s Settings) Catalog() restore.Catalog {
	return restore.Catalog{StoreDir: s.StoreDir, BackupDir: s.BackupDir, BackupURL: s.BackupURL, S3: s.S3}
}

// RestoresAtStart reports whether a relay may restore a backup before it opens its store.
func (s Settings) RestoresAtStart() bool { return s.RestoreFrom != "" || s.RestoreIfEmpty }

// CheckBackups validates the backup settings that depend on each other. The AWS_
// variables may be meant for another program, so they are checked only if they are used.
func (s Settings) CheckBackups() error {
	var errs []error
	if s.BackupURL != "" || offsite.IsURL(s.RestoreFrom) {
		errs = append(errs, offsite.NewClient(s.S3).Err())
	}
	// The recipient may be in the configuration file that the start is about to restore.
	exists, err := sqlite.Exists(s.StoreDir)
	exists = exists || err != nil // opening the store reports the error, and restores nothing
	if exists || !s.RestoresAtStart() {
		errs = append(errs, s.CheckEncryption())
	}
	if !exists && s.DatabaseURL == "" { // the start checks a database
		errs = append(errs, s.CheckRestoreSource())
	}
	if s.AgeIdentity != "" && s.AgeIdentityFile != "" {
		errs = append(errs, errors.New("MBX_BACKUP_AGE_IDENTITY and MBX_BACKUP_AGE_IDENTITY_FILE are both set: unset one"))
	}
	return errkind.Usage(errors.Join(errs...))
}

// CheckRestoreSource returns a usage error if a relay without a store could not restore one as
// the settings ask. A relay that has its store may serve without its bucket.
func (s Settings) CheckRestoreSource() error {
	if s.RestoreIfEmpty && s.BackupURL == "" {
		return errkind.Usage(errors.New("MBX_RELAY_RESTORE_IF_EMPTY requires a bucket to restore from: set MBX_BACKUP_URL"))
	}
	return nil
}

// IsRehearsal reports whether the relay may be a copy that has production's alert channels and
// heartbeat URL, and so must not use them unless service.Local.IsStagingCopy shows otherwise.
func (s Settings) IsRehearsal() bool { return s.S3.ReadOnly && !s.Staging }

// CopiesMail reports whether a relay that writes to a bucket keeps its waiting mail there.
func (s Settings) CopiesMail() bool {
	if s.DatabaseURL != "" || s.WaitingMail == "off" {
		return false
	}
	return s.WaitingMail == "on" || !s.S3.AppendOnly
}

// waitingMailWarnings says why a request to copy waiting mail has no effect.
func (s Settings) waitingMailWarnings() []string {
	switch {
	case s.WaitingMail != "on":
	case s.DatabaseURL != "":
		return []string{"MBX_BACKUP_WAITING_MAIL is on, but a relay on PostgreSQL copies no waiting mail to its bucket: unset it"}
	case s.BackupURL == "":
		return []string{"MBX_BACKUP_WAITING_MAIL is on, but there is no bucket to copy waiting mail to: set MBX_BACKUP_URL"}
	}
	return nil
}

// CheckEncryption returns a usage error if the settings name a bucket, but do not ask for encryption.
func (s Settings) CheckEncryption() error {
	if s.BackupURL == "" || s.S3.ReadOnly || s.AgeRecipient != "" || s.AllowUnencrypted {
		return nil
	}
	if s.EncryptionProblem != "" { // the relay serves, refuses every upload and reports that
		return nil
	}
	return errkind.Usage(errors.New("MBX_BACKUP_URL requires encryption: set MBX_BACKUP_AGE_RECIPIENT or MBX_BACKUP_AGE_IDENTITY (see agentmbx relay keygen --age), or MBX_BACKUP_ALLOW_UNENCRYPTED=true"))
}

// settingsOnVolume names the settings that a restore needs and that the last read found in the
// store's folder.
func (r *Reader) settingsOnVolume(s Settings) string {
	inStore := func(path string) bool { return strings.HasPrefix(path, s.StoreDir+"/") }
	var names []string
	for _, st := range declaredSettings() {
		needed := strings.HasPrefix(st.Key, "s3.") || slices.Contains([]string{"backup.url", "restore_if_empty", "backup.age_identity_file"}, st.Key)
		settingInStore := needed && inStore(r.sources[st.Key].file)
		identityInStore := st.Key == "backup.age_identity_file" && inStore(s.AgeIdentityFile)
		if settingInStore || identityInStore {
			names = append(names, st.Key)
		}
	}
	return strings.Join(names, ", ")
}

// CheckRecovery returns why a relay with a bucket could not come back by itself after
// losing its volume. These are warnings: the operator may keep secrets elsewhere.
func (s Settings) CheckRecovery() (warnings []string) {
	if err := s.CheckRestoreSource(); err != nil {
		return []string{err.Error()}
	}
	if s.BackupURL == "" {
		return nil
	}
	if s.S3.ReadOnly {
		return []string{"MBX_BACKUP_READ_ONLY is set, so backups and revocations are not uploaded"}
	}
	if s.Key == "" && s.DatabaseURL == "" {
		warnings = append(warnings, fmt.Sprintf("MBX_RELAY_KEY is not set, and backups do not contain the relay key: keep a copy of relay.key outside %s", s.StoreDir))
	}
	if s.onVolume != "" {
		warnings = append(warnings, "these settings would be lost with the store's folder, so keep a copy elsewhere or set them in the environment: "+s.onVolume)
	}
	to, _ := backup.ParseRecipients(s.AgeRecipient) // validated when it was read
	switch ids, err := s.Identities(""); {
	case err != nil:
		warnings = append(warnings, err.Error())
	case len(to) > 0 && len(ids) == 0 && s.RestoreIfEmpty:
		warnings = append(warnings, "MBX_RELAY_RESTORE_IF_EMPTY cannot decrypt backups until MBX_BACKUP_AGE_IDENTITY is set")
	}
	if err := s.CheckIdentity(); err != nil {
		warnings = append(warnings, err.Error())
	}
	return warnings
}

// CheckIdentity returns an error if the identity cannot decrypt the backups that would
// be uploaded with these settings.
func (s Settings) CheckIdentity() error {
	to, _ := backup.ParseRecipients(s.AgeRecipient) // validated when it was read
	ids, _ := s.rereadableIdentities()              // CheckAgeKeys and CheckRecovery report the error
	if s.BackupURL == "" || len(to) == 0 || len(ids) == 0 || backup.Decrypts(ids, to) {
		return nil
	}
	return errors.New("the age identity does not match MBX_BACKUP_AGE_RECIPIENT, so it cannot decrypt new backups: correct one of them")
}

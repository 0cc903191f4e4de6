package backup

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"strings"

	"filippo.io/age"

	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/relay/util/lazyregexp"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

const maxIdentityFileBytes = 64 << 10

// ParseRecipients reads age recipients separated by commas or white space. The identity
// of any one of them decrypts the backups. It returns nil for an empty list.
func ParseRecipients(s string) ([]age.Recipient, error) {
	var list []age.Recipient
	words := recipientWords(s)
	if len(words) == 0 && strings.Contains(s, "#") { // never turn encryption off silently
		return nil, errors.New("the age recipients contain only a comment: expected a public key, age1…")
	}
	for i, word := range words {
		// Errors must not quote the word, which may be a misplaced secret key.
		if strings.HasPrefix(strings.ToUpper(word), "AGE-SECRET-KEY-") {
			return nil, fmt.Errorf("age recipient %d is a secret key: use its public key, age1…", i+1)
		}
		//lint:ignore SA1019 classic recipients must keep working
		r, err := age.ParseRecipients(strings.NewReader(strings.ToLower(word)))
		if err != nil {
			return nil, fmt.Errorf("age recipient %d is invalid: expected a public key, age1…", i+1)
		}
		list = append(list, r...)
	}
	if len(list) > 1 { // age refuses to mix post-quantum recipients with weaker ones
		if _, err := age.Encrypt(io.Discard, list...); err != nil {
			return nil, fmt.Errorf("these age recipients cannot be used together: %w; keep only one kind", err)
		}
	}
	return list, nil
}

// recipientWords splits a list of recipients and drops comment lines and quotes.
func recipientWords(s string) (words []string) {
	for line := range strings.Lines(string(input.Text([]byte(s)))) {
		if strings.HasPrefix(input.Trim(line), "#") {
			continue
		}
		for _, word := range strings.Fields(strings.ReplaceAll(line, ",", " ")) {
			words = append(words, strings.Trim(input.Trim(word), `"'`))
		}
	}
	return words
}

// ReadIdentities reads a file with one age identity per line.
func ReadIdentities(path string) ([]age.Identity, error) {
	b, err := readIdentityFile(path)
	if err != nil {
		return nil, err
	}
	return ParseIdentities(path, b)
}

// ReadIdentityText checks an identity file, and returns its [IdentityText].
func ReadIdentityText(path string) (string, error) {
	b, err := readIdentityFile(path)
	if err == nil {
		_, err = ParseIdentities(path, b)
	}
	return IdentityText(b), err
}

func readIdentityFile(path string) ([]byte, error) {
	f, err := safefile.Open(path) // the operator chose the path, so links and pipes are allowed
	if err != nil {
		return nil, fmt.Errorf("read the age identities: %w", err)
	}
	defer f.Close()
	b, err := io.ReadAll(io.LimitReader(f, maxIdentityFileBytes+1))
	if err != nil {
		return nil, fmt.Errorf("read the age identities: %w", err)
	}
	if len(b) > maxIdentityFileBytes {
		return nil, fmt.Errorf("%s is not an age identity file: it is larger than %d bytes", path, maxIdentityFileBytes)
	}
	return b, nil
}

// identityVariable holds the identities in a relay's environment file.
const identityVariable = "MBX_BACKUP_AGE_IDENTITY"

var (
	// identityAssignment matches a value in double quotes, in single quotes or without quotes.
	identityAssignment = lazyregexp.New(`(?m)^[ \t]*(?:export[ \t]+)?` + identityVariable + `[ \t]*=[ \t]*(?:"([^"]*)"|'([^']*)'|([^#\n]*))`)
	settingAssignment  = lazyregexp.New(`(?m)^[ \t]*(?:export[ \t]+)?MBX_\w+[ \t]*=`)
)

// IdentityText returns the text of an identity file. For a relay's environment file, it returns only
// the identities, so that the other secrets are not passed on.
func IdentityText(file []byte) string {
	text := normaliseLines(file)
	if !settingAssignment().MatchString(text) {
		return text
	}
	var values []string
	for _, match := range identityAssignment().FindAllStringSubmatch(text, -1) {
		values = append(values, match[1]+match[2]+match[3])
	}
	return strings.Join(values, "\n")
}

func normaliseLines(file []byte) string {
	return strings.ReplaceAll(string(input.Text(file)), "\r", "\n")
}

// ParseIdentities reads the contents of an identity file, or of an environment file that sets
// MBX_BACKUP_AGE_IDENTITY. Errors name it as path.
func ParseIdentities(path string, b []byte) ([]age.Identity, error) {
	if settingAssignment().MatchString(normaliseLines(b)) {
		path = identityVariable + " in " + path
	}
	b = []byte(IdentityText(b))
	if bytes.HasPrefix(b, []byte(ageHeader)) || bytes.HasPrefix(b, []byte("-----BEGIN AGE")) {
		return nil, fmt.Errorf("the identity file %s is encrypted: decrypt it with age -d into a private file and use that file", path)
	}
	var ids []age.Identity
	for i, line := range strings.Split(string(b), "\n") {
		if line = input.Trim(line); line == "" || line[0] == '#' {
			continue
		}
		id, err := age.ParseIdentities(strings.NewReader(strings.ToUpper(line)))
		if err != nil { // its text may quote the secret
			return nil, fmt.Errorf("%s: line %d is not an age identity: expected AGE-SECRET-KEY-1…, as written by age-keygen", path, i+1)
		}
		ids = append(ids, id...)
	}
	if len(ids) == 0 {
		return nil, fmt.Errorf("%s contains no age identity: expected AGE-SECRET-KEY-1…, as written by age-keygen", path)
	}
	return ids, nil
}

// Decrypts reports whether one of ids can decrypt what is encrypted to recipients.
func Decrypts(ids []age.Identity, recipients []age.Recipient) bool {
	var b bytes.Buffer
	w, err := age.Encrypt(&b, recipients...)
	if err != nil || w.Close() != nil {
		return false
	}
	_, err = age.Decrypt(&b, ids...)
	return err == nil
}

package backup

import (
	"bytes"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"filippo.io/age"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
)

func newKey(t *testing.T) (*age.X25519Identity, Recipients) {
	t.Helper()
	//lint:ignore SA1019 X25519 keys must keep working, because existing backups use them.
	identity, err := age.GenerateX25519Identity()
	require.NoError(t, err)
	recipients, err := ParseRecipients([]string{identity.Recipient().String()})
	require.NoError(t, err)
	return identity, recipients
}

// Encrypted backups are incremental and pruned without the private key. They share no file with
// backups that are unencrypted or encrypted to another key.
func TestEncryptedBackups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newMemory()
		keys := newTable(100, 100)
		keys.rangeBits = 10
		plain := mustWrite(t, keys, s, "")

		identity, recipients := newKey(t)
		keys.recipients = recipients
		first := mustWrite(t, keys, s, "")
		for f := range first.Files() {
			if got := s.files[f.path()]; !bytes.HasPrefix(got, []byte("age-encryption.org/")) {
				t.Errorf("start of %s: got %.20q, want age-encryption.org/", f.path(), got)
			}
		}
		if bytes.Contains(s.files[first.path()], []byte(plain.Ranges[0].Bounds)) {
			t.Error("the manifest shows the unsalted hash of a key")
		}

		key := keys.keys[50]
		keys.values[key] = strings.ToUpper(keys.values[key])
		w, second, err := keys.write(s, "")
		require.NoError(t, err)
		require.Equal(t, int64(2), w.WrittenFiles.Load(), "one range and the manifest")

		time.Sleep(3 * day)
		otherIdentity, otherRecipients := newKey(t)
		keys.recipients = otherRecipients
		third := mustWrite(t, keys, s, "1d")
		assert.Len(t, s.namesIn(dataDir), len(second.Files())+len(third.Files()))
		assert.Equal(t, keys.values, restore(t, s, second, identity))
		assert.Equal(t, keys.values, restore(t, s, third, otherIdentity))

		r, err := NewReader(s, third, Identities{identity})
		if err == nil {
			err = r.ForEachBatch(t.Context(), &third.Ranges[0], func([]api.Object) error { return nil })
		}
		assert.ErrorIs(t, err, ErrWrongIdentity)
		assert.NotErrorAs(t, err, new(*FileError), "a wrong key is not damage")

		keys.recipients = Recipients{}
		if _, _, err := keys.write(s, ""); !errors.Is(err, ErrNeedsRecipients) {
			t.Errorf("an unencrypted backup after an encrypted one: got %v, want ErrNeedsRecipients", err)
		}
	})
}

func TestWrongRecipients(t *testing.T) {
	identity, _ := newKey(t)
	for _, wrong := range []string{"", "age1x", "# comment", identity.String()} {
		_, err := ParseRecipients([]string{identity.Recipient().String(), wrong})
		require.Error(t, err, "%q", wrong)
		assert.NotContains(t, err.Error(), "SECRET", "%q", wrong)
	}
}

func TestShortSecretIsRefused(t *testing.T) {
	_, recipients := newKey(t)
	_, err := recipients.WithSecret(nil)
	assert.EqualError(t, err, "the backup secret has 0 bytes, want at least 32")
}

// An older, unencrypted backup does not prove that the damaged one after it was unencrypted too.
func TestFirstEncryptedManifestIsDamaged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newMemory()
		keys := newTable(3, 10)
		mustWrite(t, keys, s, "")
		_, keys.recipients = newKey(t)
		s.files[mustWrite(t, keys, s, "").path()] = []byte("{")
		keys.recipients = Recipients{}
		_, _, err := keys.write(s, "")
		assert.ErrorIs(t, err, ErrEncryptionUnknown)
	})
}

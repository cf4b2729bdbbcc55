package secret

// SealUsers encrypts and authenticates the users for a backup. It also returns the fingerprint of the
// secret that it has used.
func (s *Secret) SealUsers(users []byte) (sealed []byte, fingerprint string) {
	primary := (*s.lines.Load())[0]
	return primary.users.Seal(nil, nil, users, nil), primary.fingerprint
}

// UnsealUsers is the inverse of SealUsers, under any accepted line. It fails with ErrWrongSecret.
func (s *Secret) UnsealUsers(sealed []byte) ([]byte, error) {
	for _, line := range *s.lines.Load() {
		if users, err := line.users.Open(nil, nil, sealed, nil); err == nil {
			return users, nil
		}
	}
	return nil, ErrWrongSecret
}

package dynamodb

import (
	"crypto/sha256"
	"fmt"
	"unicode/utf8"

	"github.com/rondodb/rondo/cluster/dynamotable/item"
)

// maxTokenLength is DynamoDB's limit of a ClientRequestToken, in characters.
const maxTokenLength = 36

func readRequestToken(r *item.Reader) string {
	token := r.Text()
	if token == "" || utf8.RuneCountInString(token) > maxTokenLength {
		r.Fail(item.ConstraintError("ClientRequestToken", token, "have length between 1 and %d", maxTokenLength))
	}
	return token
}

// digestActions hashes the decoded actions, because SDKs may write the same JSON in another order.
// Decoded items are sorted, and so are the maps that fmt prints.
func digestActions(actions []*action) [sha256.Size]byte {
	hash := sha256.New()
	var buf []byte
	for _, a := range actions {
		p := &a.params
		expressions := map[string]string{}
		for _, e := range p.expressions {
			expressions[e.parameter] = e.text
		}
		buf = fmt.Appendf(buf[:0], "%s %q %q %q %q", a.kind, a.table.name, a.key.Name, expressions, p.placeholders.Names)
		buf = p.placeholders.Values.AppendWire(buf)
		buf = p.item.AppendWire(buf)
		hash.Write(buf)
	}
	return [sha256.Size]byte(hash.Sum(nil))
}

package item

import (
	"crypto/sha256"
	"encoding/hex"
	"strconv"
	"strings"
	"unicode/utf8"
)

// Delimiter separates the partition key from the sort key in a storage key. It is the group delimiter
// of a table's bucket.
const Delimiter = "/"

// maxGroupName is the length in bytes above which a partition key is shortened with its hash.
const maxGroupName = 256

var groupEscaper = strings.NewReplacer("%", "%25", Delimiter, "%2F")

// GroupPrefix returns what the storage keys of all items with a partition key begin with, including
// the Delimiter. It has at most 257 bytes.
func GroupPrefix(partitionKey Value) string {
	name := partitionKey.Text
	if strings.ContainsAny(name, "%"+Delimiter) {
		name = groupEscaper.Replace(name)
	}
	if len(name) <= maxGroupName {
		return name + Delimiter
	}

	// The beginning is kept for grants on key prefixes. No escaped name contains "%%".
	hash := sha256.Sum256([]byte(partitionKey.Text))
	suffix := "%%" + hex.EncodeToString(hash[:])
	kept := maxGroupName - len(suffix)
	for kept > 0 && !utf8.RuneStart(name[kept]) {
		kept--
	}
	return name[:kept] + suffix + Delimiter
}

// SortKeyText returns the part of a storage key after GroupPrefix. The texts of one type sort like
// their values. The zero Value, for a table without a sort key, gives "".
func SortKeyText(sortKey Value) string {
	if sortKey.Type != Number {
		return sortKey.Text
	}

	// The letters m, o and p order the signs, and the bias gives every exponent three digits.
	const exponentBias = 500
	d := decimalOf(sortKey.Text)
	switch {
	case d.digits == "":
		return "o"
	case !d.negative:
		return "p" + strconv.Itoa(exponentBias+d.exponent) + d.digits
	}

	// A larger magnitude sorts first. The final "~" puts -0.1 after -0.12.
	complement := []byte(d.digits)
	for i, digit := range complement {
		complement[i] = '9' - digit + '0'
	}
	return "m" + strconv.Itoa(exponentBias-d.exponent) + string(complement) + "~"
}

// PrefixEnd returns the least String or Binary that sorts after all values which begin with prefix. It
// returns the zero Value if there is none. A String in the result may not be valid UTF-8.
func PrefixEnd(prefix Value) Value {
	end := []byte(prefix.Text)
	for len(end) > 0 && end[len(end)-1] == 0xff {
		end = end[:len(end)-1]
	}
	if len(end) == 0 {
		return Value{}
	}
	end[len(end)-1]++
	return Value{Type: prefix.Type, Text: string(end)}
}

// Package humanize formats names, numbers and durations for messages to people.
package humanize

import (
	"encoding/binary"
	"fmt"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"
)

// Quote returns a key or name for a terminal: in quotes if it has characters that are not
// printable, or could be mistaken for a quoted one.
func Quote(s string) string {
	if s == "" {
		return `""`
	}
	if IsPrintable(s) && s == strings.TrimSpace(s) && s[0] != '"' {
		return s
	}
	return strconv.Quote(s)
}

// IsPrintable reports whether s is UTF-8 that consists of visible characters and spaces.
func IsPrintable[T ~string | ~[]byte](s T) bool {
	for {
		s = s[PrintableASCIILength(s):]
		if len(s) == 0 {
			return true
		}
		r, size := utf8.DecodeRuneInString(string(s[:min(len(s), utf8.UTFMax)]))
		if r == utf8.RuneError && size == 1 || !unicode.IsPrint(r) {
			return false
		}
		s = s[size:]
	}
}

// PrintableASCIILength returns the length of the longest prefix of s that has only the bytes from ' ' to '~'.
func PrintableASCIILength[T ~string | ~[]byte](s T) int {
	const (
		eachByte = 0x0101010101010101
		highBits = 0x80 * eachByte
	)
	length := 0
	for ; len(s)-length >= 8; length += 8 {
		// Only a byte outside the range gets a high bit from either operation.
		word := binary.LittleEndian.Uint64([]byte(s[length : length+8]))
		if ((word-' '*eachByte)|(word+eachByte))&highBits != 0 {
			break
		}
	}
	for length < len(s) && ' ' <= s[length] && s[length] <= '~' {
		length++
	}
	return length
}

// Bytes formats a size: 812 B, 3.4 KiB.
func Bytes(n int64) string {
	const units = "KMGTPE"
	if n < 1024 {
		return fmt.Sprintf("%d B", n)
	}
	f := float64(n) / 1024
	i := 0
	for f >= 1023.95 && i < len(units)-1 {
		f /= 1024
		i++
	}
	return fmt.Sprintf("%.1f %ciB", f, units[i])
}

// Count formats a number with thousands separators.
func Count[N int | int64 | uint64](n N) string {
	s := strconv.FormatInt(int64(n), 10)
	for i := len(s) - 3; i > 0 && s[i-1] != '-'; i -= 3 {
		s = s[:i] + "," + s[i:]
	}
	return s
}

// Duration formats a time with about three digits: 812µs, 1.24ms, 3.2s, 12m3s, 2.5d.
func Duration(d time.Duration) string {
	digit := time.Nanosecond
	for d/digit >= 1000 {
		digit *= 10
	}
	switch {
	case d >= 48*time.Hour:
		return fmt.Sprintf("%.1fd", d.Hours()/24)
	case d >= time.Minute:
		digit = time.Second
	}
	return d.Round(digit).String()
}

// Seconds formats a time that JSON gives in seconds.
func Seconds(s float64) string { return Duration(time.Duration(s * float64(time.Second))) }

// Ago formats how long ago something happened, in seconds; nil = not yet.
func Ago(s *float64) string {
	if s == nil {
		return "not yet"
	}
	return Seconds(*s) + " ago"
}

// Plural returns a number with its noun: "1 node", "2 nodes".
func Plural[N int | int64 | uint64](n N, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return Count(n) + " " + noun + "s"
}

// AndList joins names: "a", "a and b", "a, b and c".
func AndList(names []string) string {
	if len(names) < 2 {
		return strings.Join(names, "")
	}
	return strings.Join(names[:len(names)-1], ", ") + " and " + names[len(names)-1]
}

// Percent formats a share from 0 to 1 with about two digits: 35 %, 2.5 %, 0.04 %.
func Percent(share float64) string {
	percent := 100 * share
	switch {
	case percent == 0 || percent >= 9.95:
		return fmt.Sprintf("%.0f %%", percent)
	case percent < 0.001:
		return "0.001 %"
	}
	return strconv.FormatFloat(percent, 'g', 2, 64) + " %"
}

// Truncate shortens s to at most limit bytes, without splitting a character.
func Truncate(s string, limit int) string {
	if len(s) <= limit {
		return s
	}
	for limit > 0 && !utf8.RuneStart(s[limit]) {
		limit--
	}
	return s[:limit]
}

// Abbreviate is Truncate, but appends "…" if it has shortened s.
func Abbreviate(s string, limit int) string {
	if len(s) <= limit {
		return s
	}
	return Truncate(s, limit) + "…"
}

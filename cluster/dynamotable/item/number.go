package item

import (
	"cmp"
	"math/big"
	"strconv"
	"strings"
)

// The limits of a number, written as 0.digits × 10^exponent.
const (
	maxDigits   = 38
	minExponent = -129 // 1e-130
	maxExponent = 126  // below 1e126
)

// decimal is the number 0.digits × 10^exponent. Zero has no digits.
type decimal struct {
	negative bool
	digits   string // without leading or trailing zeros
	exponent int
}

// ParseNumber returns the Number that text denotes, in canonical form: without an exponent, a plus
// sign, or zeros that can be omitted.
func ParseNumber(text string) (Value, error) {
	if isCanonicalInteger(text) {
		return Value{Type: Number, Text: text}, nil
	}
	d, ok := parseDecimal(text)
	switch {
	case !ok:
		return Value{}, Errorf("The parameter cannot be converted to a numeric value: %.60s", text)
	case len(d.digits) > maxDigits:
		return Value{}, Errorf("Attempting to store more than %d significant digits in a Number: this one has %d", maxDigits, len(d.digits))
	case d.exponent > maxExponent:
		return Value{}, Errorf("Number overflow. Attempting to store a number with magnitude larger than supported range: the magnitude must be below 1e126")
	case d.exponent < minExponent:
		return Value{}, Errorf("Number underflow. Attempting to store a number with magnitude smaller than supported range: the magnitude must be at least 1e-130")
	}
	return Value{Type: Number, Text: d.String()}, nil
}

// isCanonicalInteger recognizes the most common numbers, which need no conversion.
func isCanonicalInteger(text string) bool {
	return text != "" && len(text) <= maxDigits && text[0] != '0' && isDigits(text)
}

func isDigits(text string) bool {
	for i := range len(text) {
		if text[i] < '0' || text[i] > '9' {
			return false
		}
	}
	return true
}

func parseDecimal(text string) (d decimal, ok bool) {
	text, d.negative = strings.CutPrefix(text, "-")
	if !d.negative {
		text = strings.TrimPrefix(text, "+")
	}
	if i := strings.IndexAny(text, "eE"); i >= 0 {
		exponent, err := strconv.ParseInt(text[i+1:], 10, 30) // leaves room to add the length of text
		if err != nil {
			return decimal{}, false
		}
		d.exponent = int(exponent)
		text = text[:i]
	}

	whole, fraction, _ := strings.Cut(text, ".")
	digits := whole + fraction
	if digits == "" || !isDigits(digits) {
		return decimal{}, false
	}
	digits = strings.TrimLeft(digits, "0")
	d.exponent += len(digits) - len(fraction)
	d.digits = strings.TrimRight(digits, "0")
	if d.digits == "" {
		return decimal{}, true
	}
	return d, true
}

// decimalOf splits a canonical number.
func decimalOf(canonical string) decimal {
	d, _ := parseDecimal(canonical)
	return d
}

// String returns the canonical form.
func (d decimal) String() string {
	sign := ""
	if d.negative {
		sign = "-"
	}
	switch {
	case d.digits == "":
		return "0"
	case d.exponent <= 0:
		return sign + "0." + strings.Repeat("0", -d.exponent) + d.digits
	case d.exponent >= len(d.digits):
		return sign + d.digits + strings.Repeat("0", d.exponent-len(d.digits))
	}
	return sign + d.digits[:d.exponent] + "." + d.digits[d.exponent:]
}

// lastPlace returns the power of ten of the last digit.
func (d decimal) lastPlace() int { return d.exponent - len(d.digits) }

// inUnitsOf returns the number as a multiple of 10^place. place must not exceed lastPlace.
func (d decimal) inUnitsOf(place int) *big.Int {
	units, _ := new(big.Int).SetString("0"+d.digits+strings.Repeat("0", d.lastPlace()-place), 10)
	if d.negative {
		units.Neg(units)
	}
	return units
}

// exactSum returns the sum as text with an exponent.
func exactSum(a, b decimal) string {
	place := min(a.lastPlace(), b.lastPlace())
	sum := a.inUnitsOf(place)
	sum.Add(sum, b.inUnitsOf(place))
	return sum.String() + "e" + strconv.Itoa(place)
}

// Add returns the exact sum of two Numbers. A sum beyond the limits is an error, and is never rounded.
func Add(a, b Value) (Value, error) {
	return ParseNumber(exactSum(decimalOf(a.Text), decimalOf(b.Text)))
}

// Subtract returns a − b, under the same rules as Add.
func Subtract(a, b Value) (Value, error) {
	negated := decimalOf(b.Text)
	negated.negative = !negated.negative
	return ParseNumber(exactSum(decimalOf(a.Text), negated))
}

// justAbove returns a JSON number between a canonical number and the next valid one.
func justAbove(canonical string) string {
	step := decimal{digits: "1", exponent: minExponent - maxDigits}
	return exactSum(decimalOf(canonical), step)
}

func compareNumbers(a, b string) int {
	magnitudeA, negativeA := strings.CutPrefix(a, "-")
	magnitudeB, negativeB := strings.CutPrefix(b, "-")
	switch {
	case negativeA && negativeB:
		return compareMagnitudes(magnitudeB, magnitudeA)
	case negativeA:
		return -1
	case negativeB:
		return 1
	}
	return compareMagnitudes(a, b)
}

// compareMagnitudes compares canonical numbers without signs. Those with equally many digits before
// the point sort like their text.
func compareMagnitudes(a, b string) int {
	wholeA, _, _ := strings.Cut(a, ".")
	wholeB, _, _ := strings.Cut(b, ".")
	return cmp.Or(cmp.Compare(len(wholeA), len(wholeB)), strings.Compare(a, b))
}

func countSignificantDigits(canonical string) int {
	first := 0
	for first < len(canonical) && canonical[first] <= '0' { // the sign and the point sort before digits
		first++
	}
	digits := strings.TrimRight(canonical[first:], "0")
	return len(digits) - strings.Count(digits, ".")
}

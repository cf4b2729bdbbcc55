package document

import (
	"errors"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
)

// The names in an addition, such as {"$add": -1, "$min": 0}.
const (
	addOperator = "$add"
	minOperator = "$min"
	maxOperator = "$max"
)

// operatorLike matches a misspelled operator, and the empty name that a shell makes of "$add".
var operatorLike = regexp.MustCompile(`^( *\$[A-Za-z]+ *)?$`)

// arrayOperators maps the array operators of other databases to the value that has their effect on a
// member of a set.
var arrayOperators = map[string]string{
	"$push":     "true",
	"$addToSet": "true",
	"$append":   "true",
	"$pull":     "null",
	"$remove":   "null",
}

// fieldOperators lists MongoDB's most common other operators.
var fieldOperators = []struct{ name, advice string }{
	{"$inc", `to increment a field, write {"visits":{"$add":1}}`},
	{"$set", `to set a field, write only its value, as in {"theme":"dark"}`},
	{"$unset", `to remove a field, write {"draft":null}`},
}

var errBoundsInMerge = errors.New("$min and $max need a bucket with consistency=linearizable, because concurrent additions in a merge bucket could exceed them together")

// addition is a change of an integer, whose result must be from min to max.
type addition struct {
	delta int64
	min   int64
	max   int64
}

// parsePatch parses a patch, and checks everything that does not depend on the value to patch.
func parsePatch(text []byte) (jsonValue, error) {
	patch, err := parseJSONObject(text, "a patch is a JSON object with the fields to change", MaxFields)
	if err != nil {
		return patch, err
	}
	if patch.isAddition() {
		return patch, fmt.Errorf(`%w: name the field to add to, as in {"visits":{"$add":1}}`, ErrInvalid)
	}
	for _, operator := range fieldOperators {
		if patch.children[operator.name].children != nil {
			return patch, fmt.Errorf("%w %q: %s", ErrUnknownOperator, operator.name, operator.advice)
		}
	}
	for operator := range arrayOperators { // MongoDB's form
		for name, operand := range patch.children[operator].children {
			return patch, arrayOperatorError(operator, []string{name}, operand)
		}
	}
	if err := patch.checkArrayOperators(nil); err != nil {
		return patch, err
	}
	return patch, patch.checkAdditions()
}

// checkArrayOperators rejects a nested object whose only field is an array operator. As data, it would
// replace the array that the client meant to change. path leads from the top of the patch to p.
func (p *jsonValue) checkArrayOperators(path []string) error {
	for name, child := range p.children {
		if len(path) > 0 && len(p.children) == 1 && arrayOperators[name] != "" {
			return arrayOperatorError(name, path, child)
		}
		if child.children == nil {
			continue
		}
		if err := child.checkArrayOperators(append(path, name)); err != nil {
			return err
		}
	}
	return nil
}

// arrayOperatorError shows the patch that has the effect of an array operator on the set at path.
func arrayOperatorError(operator string, path []string, operand jsonValue) error {
	const maxShown = 100 // bytes
	member := `"MEMBER"`
	if operand.text[0] == '"' && len(operand.text) <= maxShown {
		member = string(operand.text)
	}
	example := fmt.Sprintf("{%s:%s}", member, arrayOperators[operator])
	for _, name := range slices.Backward(path) {
		example = fmt.Sprintf("{%s:%s}", quoteName(name), example)
	}
	return fmt.Errorf("%w %q: to change an array, write it whole; to change single members, keep them in an object and send %s; to store the operator as data, use PUT", ErrUnknownOperator, operator, example)
}

// checkAdditions validates the additions in a patch, and rejects mistyped ones. If those were taken for
// data, an object would replace the counter that the client meant to add to.
func (p *jsonValue) checkAdditions() error {
	for name, child := range p.children {
		var err error
		switch {
		case (name == minOperator || name == maxOperator) && child.isNumber():
			err = fmt.Errorf(`%w: a bound belongs next to "$add", as in {"stock":{"$add":-1,"$min":0}}; to store it as data, use PUT`, ErrUnknownOperator)
		case child.isAddition(), child.resemblesAddition():
			_, err = child.parseAddition()
		default:
			err = child.checkAdditions()
		}
		if err != nil {
			return fmt.Errorf("%s: %w", quoteName(name), err)
		}
	}
	return nil
}

func (p *jsonValue) isAddition() bool {
	_, adds := p.children[addOperator]
	return adds
}

// resemblesAddition reports whether an object has only numbers, and only names that look like operators.
func (p *jsonValue) resemblesAddition() bool {
	for name, child := range p.children {
		if !child.isNumber() || !operatorLike.MatchString(name) {
			return false
		}
	}
	return len(p.children) > 0
}

func (p *jsonValue) isNumber() bool {
	first := p.text[0]
	return first == '-' || '0' <= first && first <= '9'
}

// hasBounds reports whether any addition in a valid patch has a minimum or a maximum.
func (p *jsonValue) hasBounds() bool {
	if p.isAddition() {
		return len(p.children) > 1
	}
	for _, child := range p.children {
		if child.hasBounds() {
			return true
		}
	}
	return false
}

func (p *jsonValue) parseAddition() (a addition, err error) {
	if err := p.checkOperators(); err != nil {
		return a, err
	}
	a.delta, err = p.parseOperand(addOperator, 0)
	if err != nil {
		return a, err
	}
	a.min, err = p.parseOperand(minOperator, math.MinInt64)
	if err != nil {
		return a, err
	}
	a.max, err = p.parseOperand(maxOperator, math.MaxInt64)
	if err != nil {
		return a, err
	}
	if a.min > a.max {
		return a, fmt.Errorf("$min %d is greater than $max %d, so no result is possible", a.min, a.max)
	}
	return a, nil
}

func (p *jsonValue) checkOperators() error {
	for name := range p.children {
		switch name {
		case addOperator, minOperator, maxOperator:
		case "":
			return fmt.Errorf(`%w "": a shell removes $add inside double quotes, so put the patch in single quotes; to store this object as data, use PUT`, ErrUnknownOperator)
		default:
			return fmt.Errorf(`%w %s: an addition has "$add", and optionally "$min" and "$max"; to store this object as data, use PUT`, ErrUnknownOperator, quoteName(name))
		}
	}
	if !p.isAddition() {
		return fmt.Errorf(`%w: "$min" and "$max" only limit an addition, as in {"$add":-1,"$min":0}`, ErrUnknownOperator)
	}
	return nil
}

func (p *jsonValue) parseOperand(name string, ifMissing int64) (int64, error) {
	operand, found := p.children[name]
	if !found {
		return ifMissing, nil
	}
	n, err := strconv.ParseInt(string(operand.text), 10, 64)
	if err != nil {
		return 0, fmt.Errorf("%s is %.40s: use an integer from -2⁶³ to 2⁶³-1", name, operand.text)
	}
	return n, nil
}

// checkResult returns an error if the addition cannot be applied to a number.
func (a addition) checkResult(current integer) error {
	switch sum := current.plus(a.delta); {
	case !sum.fitsInt64():
		return fmt.Errorf("%w %d to %s: the sum overflows 64 bits", ErrNotNumber, a.delta, current.appendDecimal(nil))
	case sum.low < a.min:
		return fmt.Errorf("%w: adding %d to %d gives less than the minimum of %d", ErrOutOfBounds, a.delta, current.low, a.min)
	case sum.low > a.max:
		return fmt.Errorf("%w: adding %d to %d gives more than the maximum of %d", ErrOutOfBounds, a.delta, current.low, a.max)
	}
	return nil
}

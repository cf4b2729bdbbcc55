package fields

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/jsontext"
)

const (
	// maxFilterBytes bounds the memory of a filter, which is parsed before its request is authorized.
	maxFilterBytes = 4096

	// maxFilterDepth is how many $or may enclose one another.
	maxFilterDepth = 4
)

// orderOperators has, for each operator, the results of strings.Compare that it accepts.
var orderOperators = map[string][]int{"$lt": {-1}, "$lte": {-1, 0}, "$gt": {1}, "$gte": {0, 1}}

// ParseFilter parses a filter such as {"city":"Paris","price":{"$lt":10}}. Its errors are meant for users, and
// begin with the way to the mistake, as in `"price": "$lt": `.
func ParseFilter(text []byte) (*Filter, error) {
	if len(text) > maxFilterBytes {
		return nil, fmt.Errorf("a filter may have at most %d bytes, but this one has %d", maxFilterBytes, len(text))
	}
	if err := api.CheckJSON(text); err != nil {
		return nil, err
	}
	var p filterParser
	condition, err := p.parseObject(bytes.TrimSpace(text), 0)
	if err != nil {
		return nil, err
	}
	return &Filter{text: string(text), extractor: jsontext.NewExtractor(splitPaths(p.paths)), condition: condition}, nil
}

// filterParser turns valid JSON without surrounding white space into conditions.
type filterParser struct {
	pathList
}

// parseObject parses a filter that depth $or enclose.
func (p *filterParser) parseObject(object []byte, depth int) (condition, error) {
	if object[0] != '{' {
		return nil, errors.New(`a filter is a JSON object, such as {"city":"Paris","price":{"$lt":10}}`)
	}
	var conditions []condition
	for name, operand := range api.ObjectFields(object) {
		parsed, err := p.parseEntry(name, bytes.TrimSpace(operand), depth)
		if err != nil {
			return nil, fmt.Errorf("%q: %w", name, err)
		}
		conditions = append(conditions, parsed)
	}
	return allOf(conditions), nil
}

// parseEntry parses one field of a filter.
func (p *filterParser) parseEntry(name string, operand []byte, depth int) (condition, error) {
	if name == "$or" {
		return p.parseAlternatives(operand, depth+1)
	}
	if strings.HasPrefix(name, "$") && !strings.HasPrefix(name, "$.") {
		return nil, fmt.Errorf(`only $or can take the place of a field, and all other conditions must hold; if the field really has this name, write .%q`, name)
	}
	path, err := p.add(name)
	if err != nil {
		return nil, err
	}
	if operand[0] == '{' {
		return parseOperators(path, operand)
	}
	isEqual, err := parseEquality(operand)
	return hasValue(path, isEqual), err
}

// parseAlternatives parses the operand of $or.
func (p *filterParser) parseAlternatives(list []byte, depth int) (condition, error) {
	if depth > maxFilterDepth {
		return nil, fmt.Errorf("$or may be nested at most %d deep", maxFilterDepth)
	}
	elements := slices.Collect(api.ArrayElements(list))
	if list[0] != '[' || len(elements) == 0 {
		return nil, errors.New(`use an array of one or more filters, as in [{"a":1},{"b":2}]`)
	}
	var alternatives []condition
	for i, element := range elements {
		alternative, err := p.parseObject(element, depth)
		if err != nil {
			return nil, fmt.Errorf("element %d: %w", i+1, err)
		}
		alternatives = append(alternatives, alternative)
	}
	return anyOf(alternatives), nil
}

// fieldOperators collects the operators of one field.
type fieldOperators struct {
	path       int
	tests      []func(encoded string) bool // one member must pass them all, as it must be within both bounds of a query
	conditions []condition                 // on the field as a whole
}

func parseOperators(path int, object []byte) (condition, error) {
	field := fieldOperators{path: path}
	var seen []string
	for operator, operand := range api.ObjectFields(object) {
		if slices.Contains(seen, operator) {
			return nil, fmt.Errorf("%q is given twice", operator)
		}
		seen = append(seen, operator)
		if err := field.add(operator, bytes.TrimSpace(operand)); err != nil {
			return nil, fmt.Errorf("%q: %w", operator, err)
		}
	}
	if len(field.tests) > 0 {
		field.conditions = append(field.conditions, hasValue(path, field.tests...))
	}
	if len(field.conditions) == 0 {
		return nil, errors.New(`the object has no operator: write one, as in {"$exists":true}`)
	}
	return allOf(field.conditions), nil
}

func (f *fieldOperators) add(operator string, operand []byte) (err error) {
	var test func(string) bool
	switch operator {
	case "$eq":
		test, err = parseEquality(operand)
	case "$in":
		if operand[0] != '[' {
			return errors.New(`use an array of values, as in ["a","b"]`)
		}
		test, err = parseEquality(slices.Collect(api.ArrayElements(operand))...)
	case "$lt", "$lte", "$gt", "$gte":
		test, err = parseBound(operand, orderOperators[operator])
	case "$ne":
		return f.addInequality(operand)
	case "$exists":
		return f.addExistence(operand)
	default:
		return errors.New(`unknown operator: use $eq, $ne, $lt, $lte, $gt, $gte, $in or $exists; for a nested field, write its path, as in "address.city"`)
	}
	f.tests = append(f.tests, test)
	return err
}

func (f *fieldOperators) addInequality(operand []byte) error {
	isEqual, err := parseEquality(operand)
	f.conditions = append(f.conditions, not(hasValue(f.path, isEqual)))
	return err
}

func (f *fieldOperators) addExistence(operand []byte) error {
	switch string(operand) {
	case "true":
		f.conditions = append(f.conditions, exists(f.path))
	case "false":
		f.conditions = append(f.conditions, not(exists(f.path)))
	default:
		return errors.New("use true or false")
	}
	return nil
}

// parseEquality returns the test that a value equals one of the operands.
func parseEquality(operands ...[]byte) (func(encoded string) bool, error) {
	wanted := map[string]bool{}
	for _, operand := range operands {
		encoded, ok := appendJSON(nil, operand)
		if !ok {
			return nil, fmt.Errorf("cannot compare with %.40s: use a string, a number or a boolean; $in takes several values, and $exists finds missing fields", operand)
		}
		wanted[string(encoded)] = true
	}
	return func(encoded string) bool { return wanted[encoded] }, nil
}

// parseBound returns the test that a value has the kind of the operand, and compares with it as accepted.
func parseBound(operand []byte, accepted []int) (func(encoded string) bool, error) {
	encoding, ok := appendJSON(nil, operand)
	if !ok || encoding[0] < kindNumber {
		return nil, fmt.Errorf("cannot compare with %.40s: a bound is a number or a string", operand)
	}
	bound := string(encoding)
	return func(encoded string) bool {
		return encoded[0] == bound[0] && slices.Contains(accepted, strings.Compare(encoded, bound))
	}, nil
}

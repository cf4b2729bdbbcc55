package expression

import (
	"maps"
	"slices"

	"github.com/rondodb/rondo/cluster/dynamotable/item"
)

// maxLegacyEntries limits the attributes in one legacy parameter. It is as many as the longest
// expression can name.
const maxLegacyEntries = maxLength / 2

// legacyEntry is the entry for one attribute in Expected, KeyConditions, a filter or AttributeUpdates.
type legacyEntry struct {
	attribute string
	operator  string       // ComparisonOperator
	values    []item.Value // AttributeValueList
	value     item.Value
	exists    *bool
	action    string
}

// readLegacyEntries reads an object with an entry for each attribute. allowed lists their fields.
func readLegacyEntries(r *item.Reader, parameter string, allowed ...string) []legacyEntry {
	var entries []legacyEntry
	seen := map[string]bool{}
	r.BeginObject()
	for r.MoreFields() {
		entry := legacyEntry{attribute: r.Name()}
		r.Fail(item.CheckNameLength(entry.attribute))
		if entry.attribute == "" || len(entries) == maxLegacyEntries {
			r.Fail(item.Errorf("%s may have at most %d attributes, and their names may not be empty", parameter, maxLegacyEntries))
		}
		if seen[entry.attribute] {
			r.Fail(item.Errorf("Duplicate attribute name: %s has the attribute %.60q twice", parameter, entry.attribute))
		}
		seen[entry.attribute] = true
		r.BeginObject()
		for r.MoreFields() {
			field := r.Name()
			if !slices.Contains(allowed, field) {
				r.Fail(item.Errorf("%s has the unknown field %.60q", parameter, field))
			}
			if !r.SkipNull() {
				entry.readField(r, field)
			}
		}
		entries = append(entries, entry)
	}
	return entries
}

func (e *legacyEntry) readField(r *item.Reader, field string) {
	switch field {
	case "ComparisonOperator":
		e.operator = r.Text()
	case "AttributeValueList":
		r.BeginArray()
		for r.MoreElements() {
			e.values = append(e.values, r.Value())
		}
	case "Value":
		e.value = r.Value()
	case "Exists":
		e.exists = new(r.Bool())
	case "Action":
		e.action = r.Text()
	}
}

// ReadExpected reads the parameter Expected, and returns a condition for each attribute. Like the
// other readers of legacy parameters, it reports errors through r.
func ReadExpected(r *item.Reader) []*Condition {
	var conditions []*Condition
	for _, entry := range readLegacyEntries(r, "Expected", "ComparisonOperator", "AttributeValueList", "Value", "Exists") {
		r.Fail(entry.convertExpectation())
		condition, err := entry.condition()
		r.Fail(err)
		conditions = append(conditions, condition)
	}
	return conditions
}

// convertExpectation expresses Value and Exists as a ComparisonOperator with its values.
func (e *legacyEntry) convertExpectation() error {
	hasValue := e.value.Type != item.Missing
	if hasValue && e.values != nil {
		return item.InvalidParameterf("Value and AttributeValueList cannot be used together for Attribute: %.60s", e.attribute)
	}
	if e.operator == "" && e.values != nil {
		return item.InvalidParameterf("AttributeValueList can only be used with a ComparisonOperator for Attribute: %.60s", e.attribute)
	}
	if hasValue {
		e.values = []item.Value{e.value}
	}

	mustExist := e.exists == nil || *e.exists
	switch {
	case e.operator != "" && e.exists != nil:
		return item.InvalidParameterf("Exists and ComparisonOperator cannot be used together for Attribute: %.60s", e.attribute)
	case e.operator != "":
	case hasValue && !mustExist:
		return item.InvalidParameterf("Value cannot be used when Exists is false for Attribute: %.60s", e.attribute)
	case !hasValue && mustExist:
		return item.InvalidParameterf("Value must be provided when Exists is true for Attribute: %.60s", e.attribute)
	case mustExist:
		e.operator = "EQ"
	default:
		e.operator = "NULL"
	}
	return nil
}

// ReadComparisons reads KeyConditions, QueryFilter or ScanFilter, and returns a condition for each
// attribute.
func ReadComparisons(r *item.Reader, parameter string) []*Condition {
	var conditions []*Condition
	for _, entry := range readLegacyEntries(r, parameter, "ComparisonOperator", "AttributeValueList") {
		condition, err := entry.condition()
		r.Fail(err)
		conditions = append(conditions, condition)
	}
	return conditions
}

// legacyOperators maps each ComparisonOperator to its operator and its number of values. IN can have
// more.
var legacyOperators = map[string]struct {
	operator Operator
	values   int
}{
	"EQ":           {Equal, 1},
	"NE":           {notEqual, 1},
	"LT":           {Less, 1},
	"LE":           {LessOrEqual, 1},
	"GT":           {Greater, 1},
	"GE":           {GreaterOrEqual, 1},
	"BETWEEN":      {Between, 2},
	"IN":           {in, 1},
	"BEGINS_WITH":  {BeginsWith, 1},
	"CONTAINS":     {contains, 1},
	"NOT_CONTAINS": {contains, 1},
	"NULL":         {attributeNotExists, 0},
	"NOT_NULL":     {attributeExists, 0},
}

func (e *legacyEntry) condition() (*Condition, error) {
	legacy, known := legacyOperators[e.operator]
	if !known {
		return nil, item.EnumError("ComparisonOperator", e.operator, slices.Sorted(maps.Keys(legacyOperators))...)
	}
	if len(e.values) < legacy.values || len(e.values) > legacy.values && legacy.operator != in {
		return nil, item.InvalidParameterf("Invalid number of argument(s) for the %s ComparisonOperator: %d", e.operator, len(e.values))
	}

	attribute := operand{kind: pathOperand, path: path{{name: e.attribute}}}
	condition := &Condition{operator: legacy.operator, operands: []operand{attribute}}
	for _, value := range e.values {
		if legacy.operator == contains && (value.Type.IsSet() || value.Type == item.List || value.Type == item.Map) {
			return nil, item.InvalidParameterf("ComparisonOperator %s is not valid for %s AttributeValue type", e.operator, value.Type)
		}
		if legacy.operator == in && (!value.Type.IsOrdered() || value.Type != e.values[0].Type) {
			return nil, item.InvalidParameterf("AttributeValues inside AttributeValueList must be of same type: S, N or B")
		}
		condition.operands = append(condition.operands, operand{kind: constantOperand, constant: value})
	}
	if err := condition.checkOperands(); err != nil {
		return nil, err
	}

	if e.operator != "NOT_CONTAINS" {
		return condition, nil
	}
	// Unlike NOT contains(…), this is false if the attribute is missing.
	exists := &Condition{operator: attributeExists, operands: []operand{attribute}}
	return All([]*Condition{exists, {operator: not, children: []*Condition{condition}}}), nil
}

// All returns the conjunction of conditions, or nil if there are none.
func All(conditions []*Condition) *Condition { return join(and, conditions) }

// Any returns the disjunction of conditions, or nil if there are none.
func Any(conditions []*Condition) *Condition { return join(or, conditions) }

func join(operator Operator, conditions []*Condition) *Condition {
	if len(conditions) == 0 {
		return nil
	}
	return &Condition{operator: operator, children: conditions}
}

// ReadAttributeUpdates reads the parameter AttributeUpdates.
func ReadAttributeUpdates(r *item.Reader) *Update {
	update := &Update{}
	for _, entry := range readLegacyEntries(r, "AttributeUpdates", "Action", "Value") {
		entryVerb, err := entry.verb()
		r.Fail(err)
		r.Fail(update.addAction(action{verb: entryVerb, path: path{{name: entry.attribute}}, operand: operand{constant: entry.value}}))
	}
	return update
}

func (e *legacyEntry) verb() (verb, error) {
	t := e.value.Type
	switch {
	case e.action != "" && e.action != "PUT" && e.action != "ADD" && e.action != "DELETE":
		return "", item.EnumError("Action", e.action, "ADD", "PUT", "DELETE")
	case t == item.Missing && e.action == "DELETE":
		return removeVerb, nil
	case t == item.Missing:
		return "", item.InvalidParameterf("Only DELETE action is allowed when no attribute value is specified: add a Value for %.60q", e.attribute)
	case e.action == "DELETE" && t.IsSet():
		return deleteVerb, nil
	case e.action == "ADD" && (t.IsSet() || t == item.Number || t == item.List):
		return addVerb, nil
	case e.action == "DELETE" || e.action == "ADD":
		return "", item.InvalidParameterf("%s action is not supported for the type %s", e.action, t)
	}
	return setVerb, nil
}

// ReadAttributesToGet reads the parameter AttributesToGet.
func ReadAttributesToGet(r *item.Reader) *Projection {
	projection := &Projection{}
	r.BeginArray()
	for r.MoreElements() {
		name := r.Text()
		r.Fail(item.CheckNameLength(name))
		if name == "" || len(projection.paths.children) == maxLegacyEntries {
			r.Fail(item.Errorf("AttributesToGet may have at most %d names, and none may be empty", maxLegacyEntries))
		}
		if err := projection.paths.add(path{{name: name}}, 0); err != nil { // names overlap only if they are equal
			r.Fail(item.InvalidParameterf("Duplicate value in attribute name: %.60s", name))
		}
	}
	if len(projection.paths.children) == 0 {
		r.Fail(item.ConstraintError("AttributesToGet", "[]", "have length greater than or equal to 1"))
	}
	return projection
}

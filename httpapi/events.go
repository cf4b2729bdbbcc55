package httpapi

import (
	"fmt"
	"net/http"

	"github.com/rondodb/rondo/httpapi/ops"
)

// changedSettings stands for an action whose text depends on what has changed.
const changedSettings = "changed the settings (%s) of bucket"

// operatorActions describes, by method and route pattern, the requests that appear in the event
// history. The name of the affected bucket, user or backup follows the text.
var operatorActions = map[string]string{
	"POST /v1/cluster/ring":            "changed the ring",
	"DELETE /v1/cluster/ring/change":   "cancelled the ring change",
	"PUT /v1/cluster/ring/limit":       "set the transfer rate limit",
	"PUT /v1/cluster/read-only":        "turned read-only mode on",
	"DELETE /v1/cluster/read-only":     "turned read-only mode off",
	"PUT /v1/cluster/backup":           "recorded a backup",
	"POST /v1/backups":                 "requested a backup",
	"POST /v1/backups/{id}/restore":    "requested a restore",
	"POST /v1/undo/{bucket}":           "requested an undo in bucket",
	"PATCH /v1/backups/{id}":           "kept or released backup",
	"DELETE /v1/backups/{id}":          "requested the deletion of backup",
	"DELETE /v1/jobs/{id}":             "cancelled a job",
	"PUT " + settingsPattern:           changedSettings,
	"PATCH " + settingsPattern:         changedSettings,
	"DELETE " + settingsPattern:        "dropped bucket",
	"DELETE " + bucketPattern:          "deleted keys of bucket",
	"POST " + importPattern:            "imported keys into bucket",
	"POST " + userPattern:              "created user",
	"PUT " + userPattern:               "changed the grants of user",
	"DELETE " + userPattern:            "removed user",
	"PUT " + userPattern + "/password": "rotated the password of user",
	"POST /v1/node":                    "accepted a data loss",
	"POST /v1/hints":                   "paused or resumed hinted handoff",
	"POST /v1/repair":                  "started a repair",

	"POST " + dynamoDBPattern + "CreateTable":      "created table",
	"POST " + dynamoDBPattern + "UpdateTable":      "updated table",
	"POST " + dynamoDBPattern + "UpdateTimeToLive": "changed the TTL of table",
	"POST " + dynamoDBPattern + "DeleteTable":      "deleted table",
}

// recordOperatorAction adds a successful change by an operator to the event history.
func (x *serverCall) recordOperatorAction() {
	if x.minAuditLevel() != AuditChanges {
		return // the fast path for nearly all requests
	}
	if x.relayedTo != "" {
		return // that node records the event
	}
	failed := x.LogDetails.Code != "" || x.Response.Status >= http.StatusBadRequest
	if failed || x.LogDetails.DryRun {
		return
	}
	action, isEvent := operatorActions[x.Request.Method+" "+x.route.pattern]
	if !isEvent {
		return
	}

	// The change is part of the action, so that the history combines only equal changes.
	if change := x.LogDetails.SettingsChange; change != "" {
		action = fmt.Sprintf(changedSettings, change)
	} else if action == changedSettings {
		return // applications repeat their settings at every start
	}
	target := x.Bucket
	if x.Op == "users" {
		target = ops.UserNameFromPath(x.Request)
	}
	if x.route.pattern == "/v1/backups/{id}" {
		target = ops.IDFromPath(x.Request)
	}
	x.server.config.History.RecordAction(x.Start, x.User.Name, action, target)
}

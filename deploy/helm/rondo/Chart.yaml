apiVersion: v2
name: rondo
description: A leaderless, Dynamo-style distributed key-value database
type: application
version: 0.1.0
appVersion: "0.1.0"
kubeVersion: ">=1.27.0-0"
home: https://github.com/rondodb/rondo
sources: [https://github.com/rondodb/rondo]
keywords: [database, key-value, dynamo]
annotations:
  artifacthub.io/license: Apache-2.0

apiVersion: v2
name: lockcluster
description: Replicated locks and high availability for Atlantis
type: application
version: 0.1.0
kubeVersion: ">=1.27.0-0"
keywords: [atlantis, terraform, locks]
